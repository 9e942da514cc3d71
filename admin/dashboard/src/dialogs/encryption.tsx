// Turning encryption on, and rotating the master key.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import type { MasterKeyVersion } from "../api/schema";
import { FormDialog } from "../components/dialog";
import { Checkbox } from "../components/form";
import { Notice } from "../components/indicators";

export function KeyBackupNotice() {
  return (
    <Notice tone="info">
      An encrypted volume is lost with its key. Afterwards, back up the metadata and, in another place, the master key.
      The Encryption page shows how.
    </Notice>
  );
}

export function EncryptField({ label, before = false }: { label: string; before?: boolean }) {
  const [checked, setChecked] = useState(before);
  return (
    <>
      <Checkbox label={label} name="encrypt" defaultChecked={before} onChange={setChecked} />
      {checked && !before && <KeyBackupNotice />}
    </>
  );
}

export function RotateDialog({ current }: { current: MasterKeyVersion }) {
  async function rotate() {
    await send("POST", "/encryption/rotate");
    return "Rotated the master key. The volumes' keys are rewrapped in the background.";
  }
  return (
    <FormDialog title="Rotate the master key" verb="Rotate" action={rotate}>
      <p>
        This creates version {current.version + 1} in {current.store}, and wraps the key of every volume with it. No
        data moves, and older versions are kept.
      </p>
      {current.backed_up !== null && (
        <Notice tone="warning">
          Your copies of the key file will lack the new version. Copy the file again afterwards.
        </Notice>
      )}
    </FormDialog>
  );
}
