// Granting and revoking roles.
import { useState } from "preact/hooks";
import { send } from "../api/client";
import { usePoll } from "../api/poll";
import type { HeldRole, RoleChoices, UserAccount } from "../api/schema";
import { FormDialog, Name } from "../components/dialog";
import { type Option, SelectField, type Values } from "../components/form";
import { Loaded } from "../components/states";
import { words } from "../format";

const PROJECT_ROLES = new Map([
  ["member", "Creates, changes and deletes the volumes of one project."],
  ["manager", "Has the same rights as a member."],
  ["reader", "Sees the volumes of one project."],
  ["service", "For other OpenStack services. Cannot use the dashboard."],
]);

const CLUSTER_ROLES = new Map([
  ["admin", "Manages the cluster, all volumes and all users."],
  ["system_administrator", "Manages the cluster and all volumes, but not users. Excludes all other roles."],
  ["security_administrator", "Manages only users, projects and roles. Excludes all other roles."],
  ["auditor", "Sees everything and changes nothing. Excludes all other roles."],
]);

export const roleText = ({ role, project, domain }: HeldRole) =>
  words(role) + (project ? ` of ${project.name}` : domain ? ` of the domain ${domain}` : "");

export function chosenGrant(values: Values) {
  const grant = { role: values.text("role"), project: values.optional("project") };
  if (!grant.project && !CLUSTER_ROLES.has(grant.role)) throw new Error("Select a project for this role.");
  return grant;
}

export function GrantFields() {
  const choices = usePoll<RoleChoices>("/roles", 30);
  const [role, setRole] = useState("member");
  return (
    <Loaded from={choices}>
      {({ roles, projects }) => (
        <>
          <SelectField
            label="Role"
            name="role"
            hint={CLUSTER_ROLES.get(role) ?? PROJECT_ROLES.get(role)}
            // If the role member was deleted, the server refuses it. The list's first entry would be admin.
            options={[...new Set(["member", ...roles])].map((name): Option => [name, words(name)])}
            onChange={setRole}
          />
          {!CLUSTER_ROLES.has(role) && (
            <SelectField
              label="Project"
              name="project"
              options={[["", "Select a project"], ...projects.map(({ id, name }): Option => [id, name])]}
            />
          )}
        </>
      )}
    </Loaded>
  );
}

export function GrantRoleDialog({ user }: { user: UserAccount }) {
  async function grant(values: Values) {
    await send("POST", `/users/${encodeURIComponent(user.id)}/roles`, chosenGrant(values));
    return `Granted the role to ${user.name}.`;
  }
  return (
    <FormDialog title="Grant a role" verb="Grant" action={grant}>
      <p>
        <Name>{user.name}</Name> keeps all present roles.
        {user.authorized === false && " To give a new administrator cluster authority, also set a new password."}
      </p>
      <GrantFields />
    </FormDialog>
  );
}

export function RevokeRoleDialog({ user }: { user: UserAccount }) {
  async function revoke(values: Values) {
    await send("DELETE", `/role-assignments/${encodeURIComponent(values.text("role"))}`);
    return `Revoked the role from ${user.name}.`;
  }
  return (
    <FormDialog title="Revoke a role" verb="Revoke" action={revoke}>
      <p>
        <Name>{user.name}</Name> loses the role at once, also in open sessions
        {user.roles.length === 1 && ", and can then no longer sign in"}.
      </p>
      <SelectField label="Role" name="role" options={user.roles.map((held): Option => [held.id, roleText(held)])} />
    </FormDialog>
  );
}
