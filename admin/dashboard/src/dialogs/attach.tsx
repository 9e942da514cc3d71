// Attaching and detaching a volume.
import { send, volumePath } from "../api/client";
import { usePoll } from "../api/poll";
import type { Topology, Volume, VolumeDetail } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox, SelectField, type Values } from "../components/form";
import { count } from "../format";

function GatewayField() {
  const daemons = usePoll<Topology>("/topology", 30).data?.daemons ?? [];
  const gateways = daemons.filter(({ kind, up }) => kind === "gateway" && up).map(({ name }) => name);
  return <SelectField label="Gateway" name="gateway" options={[["", "Automatic"], ...gateways]} />;
}

export function AttachDialog({ volume }: { volume: Volume }) {
  async function attach(values: Values) {
    await send("POST", `${volumePath(volume.id)}/attach`, {
      read_only: values.checked("read-only"),
      gateway: values.optional("gateway"),
    });
    return "Attached the volume.";
  }
  return (
    <FormDialog title="Attach the volume" verb="Attach" action={attach}>
      <p>
        A gateway exports <Name>{volume.name}</Name> over NBD. The page then shows the command and the libvirt XML to
        connect with.
      </p>
      {volume.project === null && <GatewayField />}
      <Checkbox label="Read-only" name="read-only" />
    </FormDialog>
  );
}

export function DetachDialog({ detail: { volume, clients, persistent } }: { detail: VolumeDetail }) {
  async function detach() {
    await send("POST", `${volumePath(volume.id)}/detach`);
    return "Detached the volume.";
  }
  const losses = [];
  if (clients.length > 0) {
    losses.push(
      `Detaching disconnects ${count(clients.length, "client")} (${clients.map(({ peer }) => peer).join(", ")}). Data that is still in a client's cache will be lost.`,
    );
  }
  if (!persistent)
    losses.push("This disk is non-persistent, so everything written since it was attached will be lost.");
  return (
    <FormDialog title="Detach the volume" verb="Detach" action={detach} loses={losses.join(" ")}>
      <p>
        Clients lose access to <Name>{volume.name}</Name> at once. Unmount its file systems first.
      </p>
    </FormDialog>
  );
}
