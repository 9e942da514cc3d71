// Creating and deleting projects.
import { send } from "../api/client";
import type { ProjectAccount } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { TextField, type Values } from "../components/form";
import { count } from "../format";

export function CreateProjectDialog() {
  async function create(values: Values) {
    await send("POST", "/projects", { name: values.text("name"), description: values.optional("description") });
    return `Created project ${values.text("name")}.`;
  }
  return (
    <FormDialog title="Create a project" verb="Create" action={create}>
      <TextField label="Name" name="name" required />
      <TextField label="Description" name="description" placeholder="Optional" />
    </FormDialog>
  );
}

export function DeleteProjectDialog({ project }: { project: ProjectAccount }) {
  async function remove() {
    await send("DELETE", `/projects/${encodeURIComponent(project.id)}`);
    return `Deleted project ${project.name}.`;
  }
  const loses = (
    <>
      The project <Name>{project.name}</Name> will be lost, with its application credentials
      {project.users > 0 && ` and the roles of ${count(project.users, "user")} in it`}.
    </>
  );
  return (
    <FormDialog title="Delete the project" verb="Delete" action={remove} loses={loses}>
      <p>Only a project without volumes, snapshots and backups can be deleted.</p>
    </FormDialog>
  );
}
