// Extending a volume.
import { send, volumePath } from "../api/client";
import type { Volume } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { SizeField, type Values } from "../components/form";
import { bytes, GIB } from "../format";

export function ExtendDialog({ volume }: { volume: Volume }) {
  async function extend(values: Values) {
    const size = values.size();
    if (size <= volume.size) throw new Error(`The new size must be larger than ${bytes(volume.size)}.`);
    await send("POST", `${volumePath(volume.id)}/extend`, { size });
    return `Extended the volume to ${bytes(size)}.`;
  }
  return (
    <FormDialog title="Extend the volume" verb="Extend" action={extend}>
      <p>
        <Name>{volume.name}</Name> has {bytes(volume.size)}. It can stay in use; grow its file system afterwards.
      </p>
      <SizeField label="New size" gib={Math.floor(volume.size / GIB) + 1} wholeGib={volume.project !== null} />
    </FormDialog>
  );
}
