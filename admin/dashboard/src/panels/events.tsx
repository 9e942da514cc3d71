// A list of events, for the page of all events and for those of hosts and OSDs.
import type { Event } from "../api/schema";
import { StateBadge } from "../components/indicators";
import { LogList } from "../components/log-list";
import { Empty } from "../components/states";

export function EventList({ filter }: { filter: Record<string, string> }) {
  return (
    <LogList<Event>
      path="/events"
      label="Events"
      filter={filter}
      searchIntervalSeconds={10}
      empty={
        <Empty icon="event" title="No events">
          Failures, recoveries and other changes of state appear here.
        </Empty>
      }
      columns={[
        { title: "Severity", cell: (event) => <StateBadge state={event.severity} /> },
        { title: "Event", kind: "text", cell: (event) => event.sentence },
      ]}
    />
  );
}
