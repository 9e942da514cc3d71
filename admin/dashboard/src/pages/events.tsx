// The cluster's history of state changes.
import { Page } from "../components/layout";
import { filterFields, LogFilter, useFilter } from "../components/log-filter";
import { TIME_ZONE } from "../components/log-list";
import { EventList } from "../panels/events";

const FIELDS = filterFields({
  name: "severity",
  label: "Severity",
  options: { "": "All", warning: "Warnings and errors", error: "Errors" },
});

export function EventsPage() {
  return (
    <Page title="Events" subtitle={`Changes of the cluster's state, newest first. Times are in ${TIME_ZONE}.`}>
      <LogFilter fields={FIELDS} />
      <EventList filter={useFilter(FIELDS)} />
    </Page>
  );
}
