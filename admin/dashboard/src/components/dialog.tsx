// Modal dialogs. They live outside the pages, so that a refresh cannot close one or change what it is about.
import type { ComponentChildren } from "preact";
import { useEffect, useId, useLayoutEffect, useRef } from "preact/hooks";
import { Store, useStore } from "../state/store";
import { Checkbox, useSubmit, type Values } from "./form";
import { Notice } from "./indicators";
import { reportFailure, reportSuccess } from "./toast";

const openDialog = new Store<ComponentChildren>(null);
const dismiss = () => openDialog.set(null);
addEventListener("hashchange", dismiss);

export function DialogHost() {
  useEffect(() => dismiss, []);
  return <>{useStore(openDialog)}</>;
}

export function DialogButton({
  dialog,
  ...button
}: {
  dialog: ComponentChildren;
  class?: string;
  children: ComponentChildren;
}) {
  return <button aria-haspopup="dialog" onClick={() => openDialog.set(dialog)} {...button} />;
}

interface FormDialogProps {
  title: string;
  /** The label of the submit button. */
  verb: string;
  /** Performs the action, and returns the message that confirms it. */
  action: (values: Values) => Promise<string>;
  /** What the action destroys. The user has to acknowledge it. */
  loses?: ComponentChildren;
  disabled?: boolean;
  children?: ComponentChildren;
}

export function FormDialog({ title, verb, action, loses, disabled, children }: FormDialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  // The native method returns the focus to the button that opened the dialog.
  const close = () => dialog.current?.close();
  const { busy, error, onSubmit } = useSubmit(async (values) => {
    try {
      reportSuccess(await action(values));
      close();
    } catch (failure) {
      if (dialog.current?.open) throw failure;
      // The user closed the dialog while the request was in flight.
      reportFailure(failure);
    }
  });
  return (
    <dialog ref={dialog} aria-labelledby={titleId} onClose={dismiss}>
      <form class="stack" onSubmit={onSubmit}>
        <h2 id={titleId}>{title}</h2>
        {children}
        {loses && (
          <>
            <Notice tone="warning">{loses}</Notice>
            <Checkbox label="I understand that this cannot be undone" name="understood" required />
          </>
        )}
        {error && (
          <Notice tone="error" role="alert">
            {error}
          </Notice>
        )}
        <div class="row end">
          <button type="button" onClick={close}>
            {busy ? "Close" : "Cancel"}
          </button>
          <button class={loses ? "primary danger" : "primary"} disabled={disabled} aria-disabled={busy}>
            {busy ? "Working…" : verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}

/** Shows a user's name for something inside a sentence, which its text direction must not affect. */
export const Name = ({ children }: { children: string }) => <bdi class="name">{children}</bdi>;
