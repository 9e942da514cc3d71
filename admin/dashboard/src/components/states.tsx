// Loading, empty and error states.
import type { ComponentChildren } from "preact";
import { hasCode } from "../api/client";
import type { Resource } from "../api/poll";
import { errorText } from "../format";
import { Icon, type IconName } from "./icon";
import { Notice } from "./indicators";

export function Loading() {
  return (
    <div class="skeleton" role="status" aria-label="Loading">
      <span />
      <span />
      <span />
    </div>
  );
}

export function Empty({ icon, title, children }: { icon: IconName; title: string; children: ComponentChildren }) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      <p>{children}</p>
    </div>
  );
}

/** Renders a resource once it has loaded. After a failed refresh, the last data stays visible. */
export function Loaded<T>({
  from: { data, error },
  children,
}: {
  from: Resource<T>;
  children: (data: T) => ComponentChildren;
}) {
  if (data === undefined) {
    if (error === undefined) return <Loading />;
    return (
      <Empty icon="warning" title="Cannot load this information">
        {errorText(error)}
      </Empty>
    );
  }
  // The shell's banner reports these two outages once for the whole page.
  const reported = hasCode(error, "unreachable") || hasCode(error, "metadata_unavailable");
  return (
    <>
      {error !== undefined && !reported && (
        <Notice tone="warning">This information may be out of date. {errorText(error)}</Notice>
      )}
      {children(data)}
    </>
  );
}
