// The current page, kept in the URL's fragment: #/SECTION/ID?QUERY.
import { Store } from "./store";

export interface Route {
  section: string;
  /** Still percent-encoded, and empty on list pages. */
  id: string;
  query: URLSearchParams;
}

function parse(): Route {
  const [, section = "overview", id = "", query] = /^#\/([^/?]+)\/?([^/?]*)\/?(\?.*)?$/.exec(location.hash) ?? [];
  return { section, id, query: new URLSearchParams(query) };
}

export const route = new Store(parse());
addEventListener("hashchange", () => route.set(parse()));

export const poolHref = (name: string) => `#/pools/${encodeURIComponent(name)}`;
export const poolVolumesHref = (name: string) => `#/volumes?pool=${encodeURIComponent(name)}`;
export const volumeHref = (id: string) => `#/volumes/${encodeURIComponent(id)}`;

export function navigate(href: string) {
  location.hash = href;
}

/** Changes query parameters without adding a history entry. An empty value removes its parameter. */
export function setQuery(changes: Record<string, string>) {
  const { section, id, query } = parse();
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  history.replaceState(null, "", `#/${section}${id && `/${id}`}${query.size > 0 ? `?${query.toString()}` : ""}`);
  route.set({ section, id, query });
}
