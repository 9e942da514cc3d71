// The audit trail.
import type { AuditEntry } from "../api/schema";
import { Badge } from "../components/indicators";
import { Page } from "../components/layout";
import { filterFields, LogFilter, useFilter } from "../components/log-filter";
import { LogList, TIME_ZONE } from "../components/log-list";
import { Empty } from "../components/states";

const FIELDS = filterFields(
  { name: "by", label: "Who", placeholder: "User, role or host" },
  { name: "refused", label: "Outcome", options: { "": "All", false: "Done", true: "Refused" } },
);

function change(entry: AuditEntry) {
  return (
    <details class="log-entry">
      <summary>
        {entry.refused && <Badge tone="error">Refused</Badge>} {entry.sentence}
      </summary>
      <p class="muted">
        Entry {entry.number}, by <bdi>{entry.by}</bdi>
      </p>
      <code>
        {entry.action} {entry.details}
      </code>
    </details>
  );
}

export function AuditPage() {
  return (
    <Page title="Audit trail" subtitle={`Who changed what, newest first. Times are in ${TIME_ZONE}.`}>
      <LogFilter fields={FIELDS} />
      <LogList<AuditEntry>
        path="/audit"
        label="Audit trail"
        filter={useFilter(FIELDS)}
        searchIntervalSeconds={60}
        empty={
          <Empty icon="audit" title="No entries">
            Changes by administrators and users appear here.
          </Empty>
        }
        columns={[
          { title: "Who", cell: (entry) => <bdi title={entry.who}>{entry.who}</bdi> },
          { title: "Change", kind: "text", cell: change },
        ]}
      />
    </Page>
  );
}
