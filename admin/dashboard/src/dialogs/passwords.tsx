// Changing one's own password, and setting another user's.
import { send } from "../api/client";
import type { UserAccount } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { PasswordField, type Values } from "../components/form";
import { authentication, useSession } from "../state/authentication";

export function NewPasswordFields() {
  return (
    <>
      <PasswordField label="New password" name="password" hint="At least 8 characters." />
      <PasswordField label="Repeat the password" name="repeated" />
    </>
  );
}

export function newPassword(values: Values): string {
  if (values.text("password") !== values.text("repeated")) throw new Error("The two passwords differ.");
  return values.text("password");
}

export function SetPasswordDialog({ user }: { user: UserAccount }) {
  const { change_cluster, missing_authority } = useSession();
  async function set(values: Values) {
    await send("PUT", `/users/${encodeURIComponent(user.id)}/password`, { password: newPassword(values) });
    return `Set the password of ${user.name}.`;
  }
  const hasAuthority = change_cluster && !missing_authority;
  const gains = hasAuthority && user.is_administrator && user.enabled && user.authorized === false;
  return (
    <FormDialog title="Set the password" verb="Set password" action={set}>
      <p>
        <Name>{user.name}</Name> is signed out everywhere
        {gains && ", and gets cluster authority with the new password"}
        {!hasAuthority && user.authorized && ", and loses cluster authority because your session has none"}.
      </p>
      <NewPasswordFields />
    </FormDialog>
  );
}

export function ChangePasswordDialog() {
  async function change(values: Values) {
    await send("PUT", "/session/password", { current: values.text("current"), password: newPassword(values) });
    authentication.set({ state: "signed-out", reason: "Your password has changed. Sign in with the new one." });
    return "Changed your password.";
  }
  return (
    <FormDialog title="Change your password" verb="Change" action={change}>
      <p>
        You will be signed out everywhere. Update any <code>openrc</code> or <code>clouds.yaml</code> that you use.
      </p>
      <PasswordField label="Current password" name="current" />
      <NewPasswordFields />
    </FormDialog>
  );
}
