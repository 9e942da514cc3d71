// Creating a volume: an administrator picks a pool or a project, and a tenant a volume type.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { Created } from "../api/schema";
import { FormDialog } from "../components/dialog";
import { SelectField, SizeField, TextField, type Values } from "../components/form";
import { PoolPicker } from "../components/pickers";
import { Loaded } from "../components/states";
import { useSession } from "../state/authentication";
import { navigate, volumeHref } from "../state/route";
import { EncryptField } from "./encryption";

function PoolFields() {
  return (
    <>
      <PoolPicker label="Pool" name="pool" />
      <SelectField
        label="Provisioning"
        name="provision"
        options={[
          ["thin", "Thin"],
          ["lazy", "Thick, lazy-zeroed"],
          ["eager", "Thick, eager-zeroed"],
        ]}
      />
      <EncryptField label="Encrypt the volume" />
    </>
  );
}

function TypeField() {
  const types = usePoll<string[]>("/volume-types", 30);
  return (
    <Loaded from={types}>
      {(names) => <SelectField label="Volume type" name="type" options={[["", "The project's default"], ...names]} />}
    </Loaded>
  );
}

async function create(values: Values) {
  const name = values.text("name");
  const { id } = await send<Created>("POST", "/volumes", {
    name,
    size: values.size(),
    pool: values.optional("pool"),
    provision: values.optional("provision"),
    encrypt: values.checked("encrypt"),
    project: values.optional("project"),
    volume_type: values.optional("type"),
  });
  navigate(volumeHref(id));
  return `Created volume ${name}.`;
}

export function CreateVolumeDialog() {
  const { change_cluster, project } = useSession();
  const [inProject, setInProject] = useState(!change_cluster);
  return (
    <FormDialog title="Create a volume" verb="Create" action={create}>
      <TextField label="Name" name="name" required />
      <SizeField label="Size" gib={10} wholeGib={inProject} />
      {change_cluster && (
        <SelectField
          label="Owner"
          name="owner"
          hint="OpenStack clients see only volumes that belong to a project."
          options={[
            ["", "No project"],
            ["project", "A project"],
          ]}
          onChange={(owner) => setInProject(owner !== "")}
        />
      )}
      {change_cluster && inProject && (
        <TextField label="Project ID" name="project" defaultValue={project?.id} required />
      )}
      {inProject ? <TypeField /> : <PoolFields />}
    </FormDialog>
  );
}
