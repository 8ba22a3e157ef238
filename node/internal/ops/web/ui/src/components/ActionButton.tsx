import type { ComponentChildren } from "preact";
import { useId, useState } from "preact/hooks";
import type { Session } from "../api/types";
import { Prose } from "./Prose";

interface Props {
  session: Session;
  label: string;
  /** Returns the dialog that confirms the action. */
  dialog: (close: () => void) => ComponentChildren;
}

/** A button for a change to the cluster. Without the right to make changes it is disabled and says why. */
export function ActionButton({ session, label, dialog }: Props) {
  const [open, setOpen] = useState(false);
  const id = useId();
  return (
    <>
      <span id={id} class="muted">
        {session.change_refusal && <Prose text={session.change_refusal} />}
      </span>
      <button type="button" disabled={!session.can_change} aria-describedby={id} onClick={() => setOpen(true)}>
        {label}
      </button>
      {open && dialog(() => setOpen(false))}
    </>
  );
}
