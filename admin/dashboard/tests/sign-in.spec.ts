// Follows docs/guide/sign-in.md against a real OpenID Connect provider.
import { execFile } from "node:child_process";
import { createHmac } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";
import { gunzipSync } from "node:zlib";
import { type Browser, expect, test } from "@playwright/test";
import { BalancedCluster } from "./support/balanced";
import { BINARY } from "./support/cluster";
import { Dashboard } from "./support/dashboard";
import { perform } from "./support/manual";
import { OpenStack } from "./support/openstack";
import { CLIENT_SECRET, IdentityProvider, type Options } from "./support/provider";

const GUIDE = readFileSync(new URL("../../../docs/guide/sign-in.md", import.meta.url), "utf8");
const example = (heading: string) =>
  /```sh\n([^`]+)```/.exec(GUIDE.split(`\n## ${heading}\n`)[1] ?? "")?.[1] ?? "false";
const SET = `ashlar identity oidc set "$ISSUER" --client-id ashlar --label "Example ID"`;

let cluster: BalancedCluster;
let provider: IdentityProvider;

function shell(script: string) {
  const env = {
    PATH: `${dirname(resolve(BINARY))}:${process.env.PATH ?? ""}`,
    ASHLAR_CLUSTER: cluster.directory,
    ISSUER: provider.issuer,
    DASHBOARD: `${cluster.origin}/dashboard/`,
  };
  return promisify(execFile)("bash", ["--norc", "-euc", script], { cwd: cluster.directory, env, timeout: 120_000 });
}

async function newBrowser(browser: Browser) {
  const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
  return { page, ui: new Dashboard(page, cluster) };
}

async function signOn(browser: Browser, subject: string, route = "overview", project = "") {
  const { page, ui } = await newBrowser(browser);
  await ui.open(route);
  await ui.fill({ Project: project }, ui.main);
  await ui.click("Sign in with Example ID");
  await page.getByLabel("Login").fill(subject);
  await ui.click("Continue");
  return { page, ui, account: page.getByRole("banner"), alert: page.getByRole("alert") };
}

/** RFC 6238, as an authenticator app computes it. */
function totp(key: string, stepsAhead: number): string {
  const bits = key.replace(/./g, (c) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(c).toString(2).padStart(5, "0"));
  const step = Buffer.alloc(8);
  step.writeBigInt64BE(BigInt(Math.floor(Date.now() / 30_000) + stepsAhead));
  const secret = Buffer.from(bits.match(/.{8}/g)?.map((byte) => parseInt(byte, 2)) ?? []);
  const mac = createHmac("sha1", secret).update(step).digest();
  return `${(mac.readUInt32BE(mac.readUInt8(19) & 15) & 0x7fffffff) % 1e6}`.padStart(6, "0");
}

test.describe.configure({ mode: "serial" });

test.beforeAll(async () => {
  test.setTimeout(300_000);
  cluster = new BalancedCluster();
  await cluster.create();
  provider = new IdentityProvider(cluster.directory, `${cluster.origin}/dashboard/`);
  await provider.start();
  provider.accounts.set("1", { preferred_username: "alice", groups: ["storage-admins", "staff"] });
  provider.accounts.set("2", { preferred_username: "admin", groups: ["developers"] });
  provider.accounts.set("3", { preferred_username: "carol", groups: ["staff"] });
  await (await OpenStack.signIn(cluster)).addUser("dora", "member", "shop");
  writeFileSync(join(cluster.directory, "secret.txt"), `${CLIENT_SECRET}\n`);
});

test.afterEach(({ browser }) => Promise.all(browser.contexts().map((context) => context.close())));

test.afterAll(async () => {
  provider.stop();
  await cluster.destroy(test.info().project.outputDir);
});

test("set-up names a wrong address, certificate or secret, and stores nothing", async () => {
  const right = `${SET} --client-secret-file secret.txt --ca-file provider-ca.crt`;
  for (const [from, to, cause] of [
    ["$ISSUER", "https://127.0.0.1:1", "cannot reach the identity provider at https://127.0.0.1:1"],
    ["$ISSUER", "$ISSUER/realms/wrong", "status 404 Not Found and without an OpenID Connect discovery document"],
    ["$ISSUER", "$ISSUER/.well-known/openid-configuration", "is not an issuer"],
    ["$ISSUER", "$DASHBOARD", "without an OpenID Connect discovery document"],
    ["$ISSUER", "ftp://127.0.0.1:1", "is not an https URL"],
    ["$ISSUER", "${ISSUER/127.0.0.1/localhost}", "not valid for name"],
    ["--ca-file provider-ca.crt", "", "not signed by a trusted CA"],
    ["provider-ca.crt", "credentials/admin.pem", "not signed by a trusted CA"],
    ["provider-ca.crt", "secret.txt", "no -----BEGIN CERTIFICATE-----"],
    ["secret.txt", "- <<<wrong", `rejects the client id "ashlar" or its client secret`],
    ["secret.txt", "/dev/null", "it is empty"],
    ["--client-secret-file secret.txt", "--public-client", "rejects the client id"],
    ["--client-id ashlar", "--client-id other", `rejects the client id "other"`],
  ] as const) {
    const stderr: unknown = expect.stringContaining(cause);
    await expect(shell(right.replace(from, () => to))).rejects.toMatchObject({ stderr });
  }
  await expect(cluster.run("identity oidc show")).rejects.toThrow("No identity provider is set up");
});

test("an administrator sets up single sign-on, signs in and unlocks cluster authority", async ({ browser }) => {
  const { stdout, stderr } = await shell(
    example("Set up single sign-on").replace("--label", "--ca-file provider-ca.crt $&"),
  );
  expect(stdout).toMatch(/developers +member +shop[^]*works from this host/);
  expect(stderr).not.toContain("warning");
  await expect(cluster.run("identity oidc map staff --role reader")).rejects.toThrow("name it with --project");
  await expect(cluster.run("identity oidc map staff --role auditor --project shop")).rejects.toThrow("in a project");
  await expect(cluster.run("identity oidc map staff --role boss")).rejects.toThrow("the roles are admin, auditor");

  const { page, ui, account } = await signOn(browser, "1", "pools");
  await expect(account).toContainText(/alice.*Administrator/);
  await expect(page).toHaveURL(`${cluster.origin}/dashboard/#/pools`);
  await expect(ui.title()).toHaveText("Pools");
  await expect(account.getByRole("button", { name: "Change password" })).toBeHidden();
  expect(await ui.statusOf("DELETE", "/pools/absent")).toBe(403);
  await ui.inspect("single sign-on without authority");

  const command = await ui.main.getByRole("group", { name: "grants cluster authority" }).locator("code").innerText();
  expect(GUIDE).toContain(command);
  await shell(`${command} <<<'for the cluster'`);
  await ui.click("Unlock authority");
  await ui.fill({ "Cluster password": cluster.admin.password });
  await ui.click("Unlock", ui.dialog);
  await expect(ui.dialog).toContainText("The password is wrong");
  await ui.submit("Unlock", { "Cluster password": "for the cluster" });
  await expect(ui.main).not.toContainText("no cluster authority");
  expect(await ui.statusOf("DELETE", "/pools/absent")).toBe(404);
  expect(await ui.statusOf("POST", "/session/totp/key")).toBe(409);
  await ui.click("Sign out");
  await expect(page.getByRole("button", { name: "Sign in with Example ID" })).toBeVisible();
  await ui.inspect("sign-in with a provider");
});

test("the provider's admin is not the local one, and has only the roles of its groups", async ({ browser }) => {
  const { ui, account } = await signOn(browser, "2", "volumes", "shop");
  await expect(account).toContainText(/admin.*Member of shop/);
  expect(await ui.statusOf("GET", "/users")).toBe(403);
  await expect((await signOn(browser, "2", "volumes", "admin")).alert).toContainText("role in that project");
  await expect((await signOn(browser, "3")).alert).toContainText("None of your groups has a role");
  await expect((await signOn(browser, "4")).alert).toContainText("did not sign you in: <b>No such account</b>");

  const local = (await newBrowser(browser)).ui;
  await local.signIn("users");
  const row = local.row("admin in the domain SSO");
  await expect(row).toContainText(/Member of shop.*Provider/);
  await expect(row.getByRole("button")).toHaveText(["Disable", "Delete"]);
  await expect(local.row("carol")).toHaveCount(0);
  await local.inspect("users of a provider");

  provider.accounts.set("2", { preferred_username: "admin", groups: ["staff"] });
  await expect((await signOn(browser, "2")).alert).toContainText("None of your groups");
  await expect(ui.title()).toHaveText("Sign in to Ashlar");
  provider.accounts.set("2", { preferred_username: "bob", groups: ["developers"] });
});

test("a code finishes only the sign-in that asked for it, and only once", async ({ browser }) => {
  const { page, ui } = await newBrowser(browser);
  const other = (await newBrowser(browser)).page;
  const root = `${cluster.origin}/admin/v1/session`;
  let callback: object = {};
  await page.route(`${root}/oidc/callback`, (route) => {
    callback = route.request().postDataJSON() as object;
    return route.abort();
  });
  await ui.open("overview");
  await ui.click("Sign in with Example ID");
  await page.getByLabel("Login").fill("1");
  await ui.click("Continue");
  await expect(page.getByRole("alert")).toBeVisible();
  const finish = async (by: typeof page, changes = {}, headers = {}) =>
    (await by.request.post(`${root}/oidc/callback`, { data: { ...callback, ...changes }, headers })).text();

  expect(await finish(other)).toContain("another browser");
  const begun = await other.request.post(`${root}/oidc`, { data: { redirect_uri: `${cluster.origin}/dashboard/` } });
  const state = new URL(((await begun.json()) as { url: string }).url).searchParams.get("state");
  expect(await finish(other)).toContain("another window");
  expect(await finish(other, { state })).toContain("invalid_grant");
  const Cookie = (await page.context().cookies(root)).map(({ name, value }) => `${name}=${value}`).join("; ");
  expect(await finish(page)).toContain("alice");
  expect(await finish(page, {}, { Cookie })).toContain("invalid_grant");
});

test("a terminal is approved in the browser", async ({ browser }) => {
  await (await OpenStack.signIn(cluster)).create("volume", { name: "foreign", size: 1 });
  const script = example("Sign in at the command line").replace(
    "ashlar volume",
    "ashlar volume create own --size 1GiB --api; $&",
  );
  const terminal = shell(`${script} ! ashlar volume list --api`);
  let shown = "";
  terminal.child.stderr?.on("data", (text: string) => (shown += text));
  await expect.poll(() => shown).toContain(`Open ${cluster.origin}/dashboard/#/account`);
  const { ui } = await signOn(browser, "2", "account");
  await ui.click("Approve a terminal");
  await ui.submit("Approve", { Code: /code (\S+)/.exec(shown)?.[1] ?? "" });
  const { stdout, stderr } = await terminal;
  expect(stdout).toMatch(/own[^]*own[^]*Signed out/);
  expect(stdout).not.toContain("foreign");
  expect(stderr).toMatch(/Signed in as bob to project shop[^]*OS_TOKEN has ended/);
});

test("new keys work at once, with each algorithm and kind of client", async ({ browser }) => {
  const variants: Options[] = [{}, { algorithm: "ES256", claimsInIdToken: true }, { algorithm: "EdDSA" }];
  for (const options of variants) {
    provider.configure(options);
    await expect((await signOn(browser, "1")).account).toContainText("alice");
  }
  for (const [options, client] of [
    [{ secret: null }, "--public-client"],
    [{ secretInBody: true, algorithm: "PS256" }, "--client-secret-file secret.txt"],
  ] as const) {
    provider.configure(options);
    await shell(`${SET} --ca-file provider-ca.crt ${client}`);
    await expect((await signOn(browser, "1")).account).toContainText("alice");
  }
});

test("health reports a provider that fails, and sessions and local users go on", async ({ browser }) => {
  const health = async () => (await shell("ashlar health --json || true")).stdout;
  const { ui } = await signOn(browser, "1");
  await expect(ui.title()).toHaveText("Overview");
  provider.configure({ secret: "replaced", secretInBody: true });
  await expect((await signOn(browser, "1")).alert).toContainText("ashlar identity oidc check");
  await expect(cluster.run("identity oidc check")).rejects.toThrow("client secret");
  await expect.poll(health, { timeout: 120_000 }).toMatch(/API_DEGRADED[^]*client secret/);
  provider.isDown = true;
  await expect.poll(health, { timeout: 120_000 }).toContain("status 503");
  expect(await ui.statusOf("GET", "/health")).toBe(200);
  await (await newBrowser(browser)).ui.signIn("overview");
  provider.isDown = false;
  provider.configure({ secretInBody: true });
  await expect.poll(health, { timeout: 120_000 }).not.toContain("API_DEGRADED");

  await cluster.run("identity oidc unmap developers --role member --project shop");
  await expect(ui.title()).toHaveText("Sign in to Ashlar");
});

test("no log, reply or support bundle has the client secret", async () => {
  const { stdout } = await shell(
    "ashlar identity oidc show --json; ashlar audit list --json; ashlar support-bundle bundle.tar.gz; cat logs/*api.log",
  );
  const all = stdout + gunzipSync(readFileSync(join(cluster.directory, "bundle.tar.gz"))).toString();
  expect(all).toContain("a sign-in through the identity provider failed");
  expect(all.split("\n").filter((line) => /of(\/|%2F)the|eyJ[\w-]+\.eyJ/.test(line))).toEqual([]);
  await cluster.run("identity oidc remove");
  expect(await (await fetch(`${cluster.origin}/admin/v1/sign-in-options`)).json()).toEqual({ provider: null });
});

test("a local user turns on two-factor authentication, and an administrator resets it", async ({ browser }) => {
  const account = await (await OpenStack.signIn(cluster)).addUser("erin", "auditor");
  const { page, ui } = await newBrowser(browser);
  await ui.signIn("overview", account);
  let [key, recovery] = ["", ""];
  const shown = (name: string) => ui.dialog.getByRole("group", { name }).locator("code").innerText();
  await perform(ui, "Turn on two-factor authentication", [
    "Account",
    "Turn on",
    async () => (key = await shown("Key")),
    ["Password", account.password],
    ["Code", "000000"],
    () => ui.fill({ Code: totp(key, 0) }),
    "Confirm",
    async () => (recovery = await shown("Recovery codes")),
    "Done",
  ]);
  await expect(ui.main).toContainText("Unused recovery codes: 10");
  await ui.inspect("account");

  const next = totp(key, 1);
  async function signInWith(code: string) {
    await ui.click("Sign out");
    await ui.fill({ "User name": account.user, Password: account.password }, ui.main);
    await ui.click("Sign in");
    await expect(page.getByLabel("Code")).toBeFocused();
    await ui.fill({ Code: code }, ui.main);
    await ui.click("Sign in");
  }
  await signInWith(next);
  await expect(ui.title()).toHaveText("Account");
  await signInWith(next);
  await expect(page.getByRole("alert")).toContainText("used already");
  await ui.inspect("sign-in with a code");
  await ui.fill({ Code: recovery.split("\n")[3] ?? "" }, ui.main);
  await ui.click("Sign in");
  await expect(ui.main).toContainText("Unused recovery codes: 9");

  await ui.click("Sign out");
  await ui.signIn("users");
  await expect(ui.row("erin")).toContainText(/Enabled.*Two-factor/);
  await perform(ui, "Reset a second factor", [["Reset two-factor", ui.row("erin")], "Reset"]);
  await ui.click("Sign out");
  await ui.signIn("overview", account);
});
