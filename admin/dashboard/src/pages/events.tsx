// The cluster's history of state changes.
import type { Event } from "../api/schema";
import { StateBadge } from "../components/indicators";
import { Page } from "../components/layout";
import { LogList } from "../components/log-list";
import { Empty } from "../components/states";
import { capitalize, time } from "../format";

export function EventsPage() {
  return (
    <Page title="Events" subtitle="Changes of the cluster's state, newest first">
      <LogList<Event>
        path="/events"
        label="Events"
        empty={
          <Empty icon="event" title="No events">
            Failures, recoveries and other changes of state appear here.
          </Empty>
        }
        columns={[
          { title: "Time", cell: (event) => time(event.at) },
          { title: "Severity", cell: (event) => <StateBadge state={event.severity} /> },
          { title: "Event", kind: "text", cell: (event) => capitalize(event.text) },
        ]}
      />
    </Page>
  );
}
