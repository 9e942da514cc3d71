// The line above every page that reports an outage or the worst problem.
import { hasCode } from "../api/client";
import type { Resource } from "../api/poll";
import type { Overview } from "../api/schema";
import { Notice } from "../components/indicators";
import { Named } from "../components/named";
import { sentence, time } from "../format";

function Outage({ title, since }: { title: string; since?: number }) {
  return (
    <Notice tone="error" role="alert">
      <strong>{title}</strong> {since !== undefined && `Pages show the last known state, from ${time(since)}. `}
      Changes are not possible until it returns.
    </Notice>
  );
}

export function Banner({
  overview: { data, error, overdue },
  withProblems,
}: {
  overview: Resource<Overview>;
  withProblems: boolean;
}) {
  const since = data?.stale_since ?? data?.now;
  if (hasCode(error, "unreachable")) return <Outage title="The API server does not respond." since={since} />;
  if (hasCode(error, "metadata_unavailable") || data?.stale_since)
    return <Outage title="The metadata service is down." since={since} />;

  if (overdue && since !== undefined)
    return (
      <Notice tone="warning" role="status">
        <strong>The API server is slow to respond.</strong> Pages show the state from {time(since)}.
      </Notice>
    );

  const [worst, ...others] = data?.cluster?.health.problems ?? [];
  if (!worst || !withProblems) return null;
  return (
    <Notice tone={worst.severity} role="alert">
      <strong>
        <Named text={sentence(worst.what)} />
      </strong>{" "}
      <a href="#/overview">{others.length > 0 ? `See all ${others.length + 1} problems` : "See what to do"}</a>
    </Notice>
  );
}
