// Reports the outcome of an action.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { errorText } from "../format";
import { Store, useStore } from "../state/store";
import { Notice } from "./indicators";
import { Named } from "./named";

const SUCCESS_VISIBLE_MS = 5000;
const toast = new Store<{ tone: "ok" | "error"; text: string } | null>(null);

export const reportSuccess = (text: string) => toast.set({ tone: "ok", text });
export const reportFailure = (error: unknown) => toast.set({ tone: "error", text: errorText(error) });

export function ToastHost() {
  const current = useStore(toast);
  // The next user to sign in must not see this user's messages.
  useEffect(() => toast.set(null), []);
  useEffect(() => {
    if (current?.tone !== "ok") return;
    const timer = setTimeout(() => toast.set(null), SUCCESS_VISIBLE_MS);
    return () => clearTimeout(timer);
  }, [current]);
  return (
    <div class="toast" role="status">
      {current && (
        <Notice tone={current.tone}>
          <Named text={current.text} />{" "}
          {current.tone === "error" && (
            <button class="small" onClick={() => toast.set(null)}>
              Dismiss
            </button>
          )}
        </Notice>
      )}
    </div>
  );
}

/** A button for a reversible action, which needs no confirmation. */
export function ActionButton({
  run,
  done,
  class: size = "small",
  children,
}: {
  run: () => Promise<unknown>;
  done: string;
  class?: string;
  children: ComponentChildren;
}) {
  const [busy, setBusy] = useState(false);
  function click() {
    if (busy) return;
    setBusy(true);
    void run()
      .then(() => reportSuccess(done), reportFailure)
      .finally(() => setBusy(false));
  }
  return (
    <button class={size} aria-disabled={busy} onClick={click}>
      {children}
    </button>
  );
}
