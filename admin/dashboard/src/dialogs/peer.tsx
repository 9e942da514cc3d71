// Pairing with another cluster, and changing or removing a peer.
import { send } from "../api/client";
import type { Pairing, PeerToken } from "../api/schema";
import { Copyable } from "../components/copyable";
import { FormDialog, Name, ResultDialog } from "../components/dialog";
import { Checkbox, NumberField, PasswordField, TextField, type Values } from "../components/form";
import { PoolPicker } from "../components/pickers";
import { count, MIB, time } from "../format";

export const peerPath = (name: string) => `/mirror-peers/${encodeURIComponent(name)}`;

function PairFields({ endpoint }: { endpoint: string }) {
  return (
    <>
      <TextField label="Peer name" name="name" hint="Your name for the other cluster." required />
      <TextField
        label="Address of this cluster"
        name="advertise"
        placeholder={endpoint}
        hint="Where the peer connects to. Change it behind NAT or a load balancer."
      />
      <Checkbox
        label="Replace the peer of this name"
        name="replace"
        hint="For a rebuilt site, which gets a copy of the old peer's mirrors. The old cluster is locked out."
      />
    </>
  );
}

const pairingOf = (values: Values) => ({
  name: values.text("name").trim(),
  advertise: values.optional("advertise"),
  replace: values.checked("replace"),
});

export function InvitePeerDialog({ endpoint }: { endpoint: string }) {
  async function invite(values: Values) {
    const { token, expires_at } = await send<PeerToken>("POST", "/mirror-tokens", pairingOf(values));
    return (
      <ResultDialog title="Pairing token">
        <p>
          In the other cluster's dashboard, choose “Add peer” and paste this token before {time(expires_at)}. It works
          once, and is not shown again.
        </p>
        <Copyable label="Token" text={token} />
      </ResultDialog>
    );
  }
  return (
    <FormDialog title="Invite a peer" verb="Create token" action={invite}>
      <PairFields endpoint={endpoint} />
    </FormDialog>
  );
}

export function AddPeerDialog({ endpoint }: { endpoint: string }) {
  async function add(values: Values) {
    await send("POST", "/mirror-peers", { ...pairingOf(values), token: values.text("token") });
    return `Paired with ${values.text("name")}.`;
  }
  return (
    <FormDialog title="Add a peer" verb="Pair" action={add}>
      <PasswordField label="Token" name="token" hint="From “Invite peer” in the other cluster's dashboard." />
      <PairFields endpoint={endpoint} />
    </FormDialog>
  );
}

export function EditPeerDialog({ peer: { name, address, bandwidth, pool } }: { peer: Pairing }) {
  async function save(values: Values) {
    const limit = values.optionalNumber("bandwidth");
    await send("PUT", peerPath(name), {
      address: values.text("address").trim(),
      bandwidth: limit && Math.round(limit * MIB),
      pool: values.all("pool").length > 0 ? values.optional("pool") : pool,
    });
    return `Changed peer ${name}.`;
  }
  return (
    <FormDialog title={`Edit peer ${name}`} verb="Save" action={save}>
      <TextField label="Address" name="address" defaultValue={address} required />
      <NumberField
        label="Bandwidth in MiB/s"
        name="bandwidth"
        step="any"
        placeholder="No limit"
        defaultValue={bandwidth ? `${bandwidth / MIB}` : ""}
      />
      <PoolPicker label="Pool for its new replicas" name="pool" none="The peer chooses" chosen={pool} />
    </FormDialog>
  );
}

export function RemovePeerDialog({ name, mirrors }: { name: string; mirrors: number }) {
  const remove = () =>
    send("DELETE", `${peerPath(name)}?force=${String(mirrors > 0)}`).then(() => `Removed peer ${name}.`);
  const loses =
    mirrors > 0 &&
    `${count(mirrors, "mirror")} will stop, so new writes will have no copy at the other site. Both sides keep their data.`;
  return (
    <FormDialog title="Remove the peer" verb="Remove peer" action={remove} loses={loses}>
      <p>
        Pairing with <Name>{name}</Name> again needs a new token. Remove this cluster there too.
      </p>
    </FormDialog>
  );
}
