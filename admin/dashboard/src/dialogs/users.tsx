// Creating, disabling and deleting users.
import { send } from "../api/client";
import type { UserAccount } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { TextField, type Values } from "../components/form";
import { count } from "../format";
import { newPassword, NewPasswordFields } from "./passwords";
import { chosenGrant, GrantFields } from "./roles";

export function CreateUserDialog() {
  async function create(values: Values) {
    const name = values.text("name");
    await send("POST", "/users", { name, password: newPassword(values), grant: chosenGrant(values) });
    return `Created user ${name}.`;
  }
  return (
    <FormDialog title="Create a user" verb="Create" action={create}>
      <TextField label="Name" name="name" required />
      <NewPasswordFields />
      <GrantFields />
    </FormDialog>
  );
}

export const setEnabled = (user: UserAccount, enabled: boolean) =>
  send("PUT", `/users/${encodeURIComponent(user.id)}/enabled`, { enabled });

export function DisableUserDialog({ user }: { user: UserAccount }) {
  async function disable() {
    await setEnabled(user, false);
    return `Disabled user ${user.name}.`;
  }
  return (
    <FormDialog title="Disable the user" verb="Disable" action={disable}>
      <p>
        <Name>{user.name}</Name> is signed out, and cannot sign in or use application credentials until you enable the
        user again.
        {user.authorized && " Cluster authority returns only when you also set a new password."}
      </p>
    </FormDialog>
  );
}

export function DeleteUserDialog({ user }: { user: UserAccount }) {
  async function remove() {
    await send("DELETE", `/users/${encodeURIComponent(user.id)}`);
    return `Deleted user ${user.name}.`;
  }
  const loses = (
    <>
      The user <Name>{user.name}</Name> will be lost, with {count(user.roles.length, "role")}
      {user.application_credentials > 0 && ` and ${count(user.application_credentials, "application credential")}`}.
      Volumes belong to projects, and stay.
    </>
  );
  return <FormDialog title="Delete the user" verb="Delete" action={remove} loses={loses} />;
}
