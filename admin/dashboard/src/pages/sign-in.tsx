// The sign-in form, for the built-in identity service and for Keystone.
import { signIn } from "../api/session";
import { PasswordField, TextField, useSubmit } from "../components/form";
import { Notice } from "../components/indicators";

export function SignInPage({ reason }: { reason?: string }) {
  const { busy, error, onSubmit } = useSubmit((values) =>
    signIn({
      user: values.text("user"),
      password: values.text("password"),
      project: values.optional("project"),
      domain: values.optional("domain"),
    }),
  );
  return (
    <main class="sign-in">
      <form class="card" onSubmit={onSubmit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to Ashlar</h1>
        {(error ?? reason) && (
          <Notice tone={error ? "error" : "info"} role="alert">
            {error ?? reason}
          </Notice>
        )}
        <TextField label="User name" name="user" autocomplete="username" required />
        <PasswordField />
        <div class="fields">
          <TextField label="Project" name="project" placeholder="Optional" />
          <TextField label="Domain" name="domain" placeholder="Default" />
        </div>
        <button class="primary" aria-disabled={busy}>
          {busy ? "Signing in…" : "Sign in"}
        </button>
        <small>
          In a new cluster, the user is <code>admin</code>, and the password is in the cluster's <code>openrc</code>{" "}
          file.
        </small>
      </form>
    </main>
  );
}
