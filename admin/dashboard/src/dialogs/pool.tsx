// Creating, renaming and deleting a pool, and the settings that move no data.
import { useState } from "preact/hooks";
import { poolPath, send } from "../api/client";
import type { Pool, PoolDetail, PoolSettings } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { Checkbox, NumberField, SelectField, TextField, type Values } from "../components/form";
import { Notice } from "../components/indicators";
import { count, DAY } from "../format";
import { navigate, poolHref, poolVolumesHref } from "../state/route";
import { changesFrom, DOMAINS, ScopeFields, SettingsFields, settingsOf } from "./pool-fields";

export function CreatePoolDialog() {
  const [coded, setCoded] = useState(false);
  async function create(values: Values) {
    const name = values.text("name");
    await send("POST", "/pools", {
      name,
      replicas: values.optionalNumber("replicas"),
      min_size: values.optionalNumber("min_size"),
      erasure_code: coded ? `${values.number("data")}+${values.number("parity")}` : undefined,
      degraded_ok: values.checked("degraded_ok"),
      failure_domain: values.optional("failure_domain"),
      class: values.text("class"),
      zone: values.text("zone"),
      // A retention that is left alone stays the default, whose volumes are purged when space is short.
      settings: changesFrom<PoolSettings>({ retention: DAY }, settingsOf(values)),
    });
    navigate(poolHref(name));
    return `Created pool ${name}.`;
  }
  return (
    <FormDialog title="Create a pool" verb="Create" action={create}>
      <TextField label="Name" name="name" required />
      <div class="fields">
        <SelectField
          label="Redundancy"
          name="redundancy"
          options={["Replication", "Erasure coding"]}
          onChange={(value) => setCoded(value !== "Replication")}
        />
        <SelectField label="Failure domain" name="failure_domain" options={[["", "Default (host)"], ...DOMAINS]} />
      </div>
      {coded ? (
        <div class="fields" key="coded">
          <NumberField
            label="Data shards"
            name="data"
            defaultValue="4"
            min={2}
            max={16}
            hint="Cannot be changed later."
            required
          />
          <NumberField
            label="Parity shards"
            name="parity"
            defaultValue="2"
            min={1}
            max={4}
            hint="The failures that data survives."
            required
          />
        </div>
      ) : (
        <div class="fields" key="replicated">
          <NumberField label="Replicas" name="replicas" defaultValue="3" min={1} max={16} required />
          <NumberField label="Replicas needed to write" name="min_size" placeholder="All but one" min={1} max={16} />
        </div>
      )}
      {coded && <Checkbox label="Start degraded if there are fewer failure domains than shards" name="degraded_ok" />}
      <ScopeFields />
      <SettingsFields />
    </FormDialog>
  );
}

export function PoolSettingsDialog({ pool }: { pool: Pool }) {
  async function save(values: Values) {
    const before = { retention: pool.retention, over_commit: pool.over_commit ?? 0, encrypt: pool.encrypt };
    await send("POST", `${poolPath(pool.name)}/settings`, changesFrom(before, settingsOf(values)));
    return `Saved the settings of pool ${pool.name}.`;
  }
  return (
    <FormDialog title="Pool settings" verb="Save" action={save}>
      <p>
        The volumes that are already in <Name>{pool.name}</Name> or its bin stay as they are.
      </p>
      <SettingsFields before={pool} />
    </FormDialog>
  );
}

export function RenamePoolDialog({ pool }: { pool: Pool }) {
  async function rename(values: Values) {
    const name = values.text("name");
    await send("POST", `${poolPath(pool.name)}/rename`, { name });
    navigate(poolHref(name));
    return `Renamed the pool to ${name}.`;
  }
  return (
    <FormDialog title="Rename the pool" verb="Rename" action={rename}>
      <p>
        Volumes stay in use. Update whatever refers to <Name>{pool.name}</Name> from outside, such as Proxmox storages
        and Kubernetes storage classes.
      </p>
      <TextField label="New name" name="name" required />
    </FormDialog>
  );
}

export function DeletePoolDialog({ detail: { pool, volumes_in_bin } }: { detail: PoolDetail }) {
  async function remove() {
    await send("DELETE", poolPath(pool.name));
    navigate("#/pools");
    return `Deleted pool ${pool.name}.`;
  }
  const loses = (
    <>
      The settings of <Name>{pool.name}</Name> will be lost, and so will its cached copies of Glance images.
    </>
  );
  return (
    <FormDialog title="Delete the pool" verb="Delete" action={remove} loses={loses} confirm={pool.name}>
      {pool.volumes + volumes_in_bin > 0 && (
        <Notice tone="info">
          The pool has <a href={poolVolumesHref(pool.name)}>{count(pool.volumes, "volume")}</a>
          {volumes_in_bin > 0 && (
            <>
              , and <a href="#/bin">{volumes_in_bin} in the bin</a>
            </>
          )}
          . Its deletion is refused until they are moved or purged. Cached images, and volumes that only the default
          retention keeps, are deleted with it.
        </Notice>
      )}
    </FormDialog>
  );
}
