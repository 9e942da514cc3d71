// Keeps a resource of the API up to date.
import { useEffect, useState } from "preact/hooks";
import { Store, useStore } from "../state/store";
import { changeCount, get, hasCode } from "./client";

/** The last reply, the error of the latest attempt, or both. It has neither while it first loads. */
export interface Resource<T> {
  data?: T;
  error?: unknown;
  /** The current request has had no reply for a while, and has not timed out yet. */
  overdue?: boolean;
}

const OVERDUE_MS = 2200;

const tabIsHidden = new Store(document.hidden);
document.addEventListener("visibilitychange", () => tabIsHidden.set(document.hidden));

/**
 * Polls `path` while the tab is visible. The interval counts from each reply, so requests cannot pile up at a slow
 * server. When the path changes, the previous data stays until the next reply, so that lists do not flicker.
 */
export function usePoll<T>(path: string, intervalSeconds = 2): Resource<T> {
  const [state, setState] = useState<Resource<T> & { path?: string }>({});
  const changes = useStore(changeCount);
  const hidden = useStore(tabIsHidden);

  useEffect(() => {
    if (hidden) return;
    let active = true;
    let timer: number | undefined;
    async function poll() {
      timer = window.setTimeout(() => setState((last) => ({ ...last, overdue: true })), OVERDUE_MS);
      try {
        const data = await get<T>(path);
        if (active) setState({ path, data });
      } catch (error) {
        const gone = hasCode(error, "not_found") || hasCode(error, "forbidden");
        if (active) setState((last) => (last.path === path && !gone ? { path, data: last.data, error } : { error }));
      }
      clearTimeout(timer);
      if (active) timer = window.setTimeout(() => void poll(), intervalSeconds * 1000);
    }
    void poll();
    return () => {
      active = false;
      clearTimeout(timer);
    };
  }, [path, intervalSeconds, changes, hidden]);

  return state;
}
