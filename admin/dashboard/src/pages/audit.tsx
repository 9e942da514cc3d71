// The audit trail.
import type { AuditEntry } from "../api/schema";
import { Badge } from "../components/indicators";
import { Page } from "../components/layout";
import { LogList } from "../components/log-list";
import { Empty } from "../components/states";
import { time } from "../format";

const SUMMARY_LENGTH = 80;

/** Lists the arguments at any depth as "key: value", without empty ones and ids that JSON.parse has rounded. */
function argumentsOf(key: string, value: unknown): string[] {
  if (Array.isArray(value)) return value.flatMap((item) => argumentsOf(key, item));
  if (typeof value === "object") return Object.entries(value ?? {}).flatMap((entry) => argumentsOf(...entry));
  if (typeof value === "number" && !Number.isSafeInteger(value)) return [];
  return [`${key && `${key}: `}${typeof value === "string" ? value : JSON.stringify(value)}`];
}

function details(entry: AuditEntry) {
  // Entries of older versions have free text instead of an action and JSON.
  if (!entry.action || !entry.details) return entry.details;
  const summary = argumentsOf("", JSON.parse(entry.details)).join(" · ") || "No arguments";
  return (
    <details>
      <summary>{summary.length > SUMMARY_LENGTH ? `${summary.slice(0, SUMMARY_LENGTH)}…` : summary}</summary>
      <code>{entry.details}</code>
    </details>
  );
}

export function AuditPage() {
  return (
    <Page title="Audit trail" subtitle="Who changed what, newest first">
      <LogList<AuditEntry>
        path="/audit"
        label="Audit trail"
        empty={
          <Empty icon="audit" title="No entries">
            Changes by administrators and users appear here.
          </Empty>
        }
        columns={[
          { title: "Time", cell: (entry) => time(entry.at) },
          {
            title: "Action",
            cell: (entry) => (
              <>
                {entry.action} {entry.refused && <Badge tone="error">Refused</Badge>}
              </>
            ),
          },
          { title: "By", cell: (entry) => <bdi title={entry.by}>{entry.by}</bdi> },
          { title: "Details", kind: "text", cell: details },
        ]}
      />
    </Page>
  );
}
