// Modal dialogs. They live outside the pages, so that a refresh cannot close one or change what it is about.
import { type ComponentChildren, Fragment, type VNode } from "preact";
import { useEffect, useId, useLayoutEffect, useRef } from "preact/hooks";
import { authentication } from "../state/authentication";
import { Store, useStore } from "../state/store";
import { Checkbox, TypedConfirmation, useSubmit, type Values } from "./form";
import { Notice } from "./indicators";
import { Named } from "./named";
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
  /** Performs the action, and returns the message that confirms it, or the dialog that follows. */
  action: (values: Values) => Promise<string | VNode>;
  /** What the action destroys. The user has to acknowledge it. */
  loses?: ComponentChildren;
  /** For a great loss: the text that the user has to type instead of checking a box. */
  confirm?: string;
  wide?: boolean;
  disabled?: boolean;
  children?: ComponentChildren;
}

function useModal() {
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  // The native method returns the focus to the button that opened the dialog.
  const close = () => dialog.current?.close();
  return { dialog, titleId, close };
}

/** Shows the result of an action until the user closes it. */
export function ResultDialog({
  title,
  wide,
  close: label = "Done",
  children,
}: Pick<FormDialogProps, "title" | "wide" | "children"> & { close?: string }) {
  const { dialog, titleId, close } = useModal();
  return (
    <dialog ref={dialog} data-wide={wide} aria-labelledby={titleId} onClose={dismiss}>
      <div class="stack">
        <h2 id={titleId}>{title}</h2>
        {children}
        <div class="row end">
          <button class="primary" onClick={close}>
            {label}{" "}
          </button>
        </div>
      </div>
    </dialog>
  );
}

export function FormDialog({ title, verb, action, loses, confirm, wide, disabled, children }: FormDialogProps) {
  const { dialog, titleId, close } = useModal();
  const { busy, error, onSubmit } = useSubmit(async (values) => {
    try {
      const startedAs = authentication.get();
      const outcome = await action(values);
      if (typeof outcome === "string") {
        reportSuccess(outcome);
        close();
      } else if (authentication.get() === startedAs) {
        // A result can hold a secret, which the next user to sign in must not see.
        openDialog.set(<Fragment key={outcome}>{outcome}</Fragment>);
      }
    } catch (failure) {
      if (dialog.current?.open) throw failure;
      // The user closed the dialog while the request was in flight.
      reportFailure(failure);
    }
  });
  return (
    <dialog ref={dialog} data-wide={wide} aria-labelledby={titleId} onClose={dismiss}>
      <form class="stack" onSubmit={onSubmit}>
        <h2 id={titleId}>{title}</h2>
        {children}
        {loses && (
          <>
            <Notice tone="warning">{loses}</Notice>
            {confirm ? (
              <TypedConfirmation text={confirm} />
            ) : (
              <Checkbox label="I understand that this cannot be undone" name="understood" required />
            )}
          </>
        )}
        {error && (
          <Notice tone="error" role="alert">
            <Named text={error} />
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
