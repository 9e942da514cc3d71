import { Dashboard } from "./support/dashboard";
import { expect, test } from "./support/fixtures";
import { OpenStack } from "./support/openstack";

test("a session needs the password, is hidden from scripts, and can end", async ({ page, context, ui }) => {
  await ui.open("pools");
  await ui.fill({ "User name": "admin", Password: "wrong" }, ui.main);
  await ui.click("Sign in");
  await expect(page.getByRole("alert")).toContainText("password");
  await ui.inspect("wrong password");
  await ui.signIn("pools");
  await expect(ui.title()).toHaveText("Pools");
  expect(await context.cookies()).toMatchObject([{ httpOnly: true, sameSite: "Strict" }]);
  await context.clearCookies();
  await expect(page.getByRole("alert")).toContainText("Your session has ended");

  await ui.signIn("pools");
  await ui.click("Sign out");
  await expect(ui.title()).toHaveText("Sign in to Ashlar");
  const policy = (await page.reload())?.headers()["content-security-policy"];
  await expect(ui.title()).toHaveText("Sign in to Ashlar");
  expect(policy).toContain("default-src 'none'");
  expect(policy).not.toContain("unsafe");
});

test("a sign-in in one tab applies to the others", async ({ context, ui, cluster }) => {
  await ui.open("pools");
  await expect(ui.title()).toHaveText("Sign in to Ashlar");
  await new Dashboard(await context.newPage(), cluster).signIn("jobs");
  await expect(ui.title()).toHaveText("Pools");
});

test("a tenant works in one project and sees nothing else", async ({ page, ui, cluster }) => {
  const admin = await OpenStack.signIn(cluster);
  await admin.create("volume", { name: "of another project", size: 1 });
  await cluster.run("volume create private --size 1GiB");
  await ui.signIn("volumes", await admin.addUser("shop-member", "member", "shop"));
  await expect(page.getByRole("navigation").getByRole("link")).toHaveText(["Overview", "Volumes", "Backups", "Jobs"]);
  await expect(ui.main).toContainText("No volumes");
  await ui.open("hosts");
  await expect(ui.title()).toHaveText("Page not found");
  await ui.open("volumes/private");
  await expect(ui.title()).toHaveText("Volume not found");
  expect(await ui.statusOf("GET", "/topology")).toBe(403);
  expect(await ui.statusOf("DELETE", "/volumes/private")).toBe(404);

  await ui.open("volumes");
  await ui.click("Create volume");
  await ui.submit("Create", { Name: "web root", Size: "1" });
  const summary = ui.region("Summary");
  await expect(summary).toContainText("Available");
  await expect(page.getByRole("button", { name: "QoS" })).toBeHidden();
  await ui.click("Extend");
  await ui.submit("Extend", { "New size": "2" });
  await expect(summary).toContainText(/Available.*2 GiB/);
  await ui.click("Attach");
  await ui.submit("Attach");
  await expect(page.getByRole("group", { name: "URI" })).toContainText("nbd://");
  await ui.click("Detach");
  await ui.submit("Detach");
  await expect(summary).toContainText("Available");
  await ui.click("Take snapshot");
  await ui.submit("Take snapshot", { Name: "release 1" });
  await expect(ui.row("release 1")).toContainText("Available");
  await ui.click("Revert");
  await ui.acceptLoss("Revert", /web root/);
  await expect(ui.row("release 1")).toContainText("Available");
  await ui.click("Clone");
  await ui.submit("Clone", { Name: "preview" });
  await expect(ui.title()).toHaveText("preview");
  await expect(summary).toContainText("Available");
  await ui.click("Delete volume");
  await ui.submit("Move to bin");
  await expect(ui.main.getByRole("link")).toHaveText(["web root"]);
  await ui.open("overview");
  await expect(ui.region("Quotas")).toContainText("Volumes1 ");
  await ui.inspect("tenant overview");
});

test("an administrator creates, deletes and restores a volume of a project", async ({ page, ui, cluster }) => {
  await ui.signIn("volumes", { ...cluster.admin, project: "admin" });
  await ui.click("Create volume");
  await page.getByLabel("Owner").selectOption("A project");
  await ui.submit("Create", { Name: "shared data" });
  await expect(ui.region("Summary")).toContainText(/Available.*Projectadmin/);
  await ui.click("Delete volume");
  await ui.submit("Move to bin");
  await ui.open("bin");
  await ui.click("Restore", ui.row("shared data"));
  await ui.submit("Restore");
  await expect(ui.title()).toHaveText("shared data");
  await expect(ui.region("Summary")).toContainText(/Available.*Projectadmin/);
});

test("an auditor sees the cluster and changes nothing", async ({ ui, cluster }) => {
  await cluster.run("volume create audited --size 1GiB");
  await cluster.run("snapshot create audited@quarter");
  await ui.signIn("audit", await (await OpenStack.signIn(cluster)).addUser("audit", "auditor"));
  await expect(ui.main).toContainText("audited");
  for (const [route, content] of Object.entries({
    "volumes?search=audited": "audited",
    hosts: "osd.1",
    "volumes/audited": "quarter",
  })) {
    await ui.open(route);
    await expect(ui.main).toContainText(content);
    // Only the buttons that switch a view remain.
    await expect(ui.main.locator("button:not([aria-pressed])")).toHaveCount(0);
  }
  expect(await ui.statusOf("DELETE", "/volumes/audited?snapshots=true")).toBe(403);
  expect(await ui.statusOf("PUT", "/osds/4/drain")).toBe(403);
});

test("a reader cannot create volumes", async ({ ui, cluster }) => {
  await ui.signIn("volumes", await (await OpenStack.signIn(cluster)).addUser("lab-reader", "reader", "lab"));
  await expect(ui.main).toContainText("No volumes");
  await expect(ui.main.getByRole("button")).toHaveCount(0);
});
