import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { explain } from "../api/client";
import { Notice } from "./Notice";
import { Prose } from "./Prose";

interface Props {
  title: string;
  /** The text of the confirming button. */
  verb: string;
  danger?: boolean;
  disabled?: boolean;
  action: () => Promise<void>;
  onClose: () => void;
  /** What the action will do. */
  children: ComponentChildren;
}

/** A modal dialog that runs an action once it is confirmed, and stays open to show a refusal. */
export function Confirm({ title, verb, danger, disabled, action, onClose, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  useLayoutEffect(() => dialog.current?.showModal(), []);

  const confirm = async () => {
    setBusy(true);
    setError("");
    try {
      await action();
      dialog.current?.close();
    } catch (failure) {
      setError(explain(failure));
    }
    setBusy(false);
  };

  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={onClose} onCancel={(event) => busy && event.preventDefault()}>
      <h2 id={id}>{title}</h2>
      {children}
      {error && (
        <Notice tone="bad">
          <Prose text={error} />
        </Notice>
      )}
      <div class="actions">
        <button type="button" autofocus disabled={busy} onClick={() => dialog.current?.close()}>
          Cancel
        </button>
        <button
          type="button"
          class={danger ? "danger" : "primary"}
          disabled={busy || disabled}
          onClick={() => void confirm()}
        >
          {busy ? "Working…" : verb}
        </button>
      </div>
    </dialog>
  );
}
