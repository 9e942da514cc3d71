import { expect, test } from "./support/fixtures";
import { OpenStack } from "./support/openstack";

const MARKUP = `"'><img src=x onerror=alert(1)><script>alert(2)</script>&amp;`;
const NAME = `${MARKUP}\n${"W".repeat(90)} قرص 磁盘 \u202eevil`;

test("hostile names and labels stay text, and do not break the layout", async ({ page, ui, cluster }) => {
  const account = await (await OpenStack.signIn(cluster)).addUser("<i>user</i>", "member", "<i>project</i>");
  const tenant = await OpenStack.signIn(cluster, account);
  const volume_id = await tenant.create("volume", { name: NAME, size: 1 });
  await tenant.create("snapshot", { name: NAME, volume_id });
  await tenant.create("backup", { name: NAME, volume_id });
  await cluster.run("volume create labelled --size 1GiB");
  await cluster.run("volume label labelled", `note=${MARKUP}`);

  async function expectText(view: string, text: string, within = ui.main) {
    await expect(within).toContainText(text);
    await expect(page.locator("body :is(script, i, [onerror])")).toHaveCount(0);
    await ui.inspect(`names ${view}`);
  }

  await ui.signIn("volumes/labelled");
  await expectText("label", `note=${MARKUP}`);
  await ui.open("audit");
  await expectText("audit", "<img src=x", page.getByRole("table"));
  await ui.open("backups?view=projects");
  await expectText("backups", NAME, ui.row("Full"));
  await ui.open("volumes");
  await page.getByLabel("Search volumes").fill(MARKUP);
  await expectText("list", NAME, ui.row("<i>project</i>"));
  await ui.click("Sign out");

  await ui.signIn("volumes", account);
  await ui.row(MARKUP).getByRole("link").click();
  await expect(ui.title()).toHaveText(NAME);
  await expectText("volume", NAME, ui.region("Snapshot and clone tree"));
  await page.setViewportSize({ width: 375, height: 740 });
  await ui.click("Delete volume");
  await expectText("dialog", NAME, ui.dialog);
});
