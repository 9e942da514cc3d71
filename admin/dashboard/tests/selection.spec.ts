import type { Dashboard } from "./support/dashboard";
import { expect, test } from "./support/fixtures";
import { perform, type Step } from "./support/manual";
import { OpenStack } from "./support/openstack";

async function expectResult(ui: Dashboard, result: string | RegExp) {
  await expect(ui.dialog).toContainText(result, { timeout: 120_000 });
  await ui.click("Done");
}

async function select(ui: Dashboard, ...names: string[]) {
  for (const name of names) await ui.main.getByLabel(`Select ${name}`, { exact: true }).check();
}

test("actions apply to the selected volumes of all pages, and report each result", async ({ ui, cluster }) => {
  await cluster.run("pool create cold --replicas 2");
  await cluster.run("volume create bystander --size 4MiB");
  for (let nth = 10; nth < 37; nth++) await cluster.run(`volume create lot-${nth} --size 4MiB`);
  const selectAll = () =>
    perform(ui, "Select by name or label", [
      "Volumes",
      () => expect(ui.row("bystander")).toBeVisible(),
      ["Search volumes", "lot-"],
      () => expect(ui.row("bystander")).toBeHidden(),
      "Select this page",
      "Select all matching",
      () => expect(ui.region("Selection")).toContainText("27 selected, 2 not on this page"),
    ]);
  await ui.signIn("overview");
  await cluster.run("volume label lot-36 old=1 kept=1");
  await selectAll();
  await ui.inspect("selection");
  await perform(ui, "Change labels", [
    "Labels",
    ["Labels to set", "tier=<b>a=b</b>"],
    ["Labels to remove", "old"],
    "Label",
  ]);
  await expectResult(ui, "27 of 27 succeeded");
  expect(await cluster.json("volume label lot-36")).toEqual({
    name: "lot-36",
    labels: { kept: "1", tier: "<b>a=b</b>" },
  });
  expect(await cluster.json("volume label bystander")).toEqual({ name: "bystander", labels: {} });

  for (const [section, steps] of [
    ["Take snapshots", ["Snapshot", ["Name", "friday"], "Take snapshots"]],
    ["Set QoS", ["QoS", ["Total IOPS", "4321"], "Save"]],
  ] satisfies [string, Step[]][]) {
    await select(ui, "lot-10", "lot-11");
    await perform(ui, section, steps);
    await expectResult(ui, "2 of 2 succeeded");
  }
  expect(await cluster.json("snapshot list lot-11")).toMatchObject([{ name: "friday" }]);
  expect(await cluster.run("qos show lot-11")).toContain("4321");
  await select(ui, "lot-12", "lot-13");
  await perform(ui, "Move to another pool", ["Move to pool", ["Pool", "cold"], "Move"]);
  await expectResult(ui, "2 of 2 succeeded");
  await expect.poll(() => cluster.json("job list")).toEqual([]);
  expect(await cluster.json("volume show lot-13")).toMatchObject({ pool: "cold" });

  await cluster.run("volume attach lot-20");
  await selectAll();
  await perform(ui, "Delete", [
    "Delete",
    () => expect(ui.dialog).toContainText(/lot-11 \(4 MiB\) and its 1 snapshot.*lot-36/),
    ["Time in the bin", "24 hours"],
    "Move to bin",
  ]);
  await expect(ui.dialog.getByRole("row").nth(1)).toContainText(/lot-20.*Failed.*attached/);
  await ui.inspect("results");
  await expectResult(ui, "26 of 27 succeeded");
  await expect(ui.region("Selection").getByRole("status")).toHaveText("1 selected");

  await perform(ui, "Restore from the bin", [
    "Bin",
    () => expect(ui.title()).toHaveText("Bin"),
    () => select(ui, "lot-35", "lot-36"),
    "Restore selected",
    "Restore",
  ]);
  await expectResult(ui, "2 of 2 succeeded");
  await perform(ui, "Purge from the bin", [
    "Bin",
    async () => {
      await ui.fill({ "Search deleted volumes": "lot-" }, ui.main);
      await expect(ui.main.getByRole("row")).toHaveCount(1 + 24);
      await select(ui, "this page");
    },
    "Purge selected",
    ["Confirmation", "purge 24 volumes"],
    "Purge",
  ]);
  await expectResult(ui, "24 of 24 succeeded");
  expect(await cluster.run("bin list")).not.toContain("lot-");
  await cluster.run("volume detach lot-20");
  for (const name of ["lot-20", "lot-35", "lot-36", "bystander"]) await cluster.run(`volume delete ${name}`);
  await expect(() => cluster.run("pool delete cold")).toPass({ timeout: 60_000 });
});

test("a member deletes several volumes, and an outage stops the requests", async ({ page, ui, cluster }) => {
  const member = await (await OpenStack.signIn(cluster)).addUser("selma", "member", "lots");
  const openstack = await OpenStack.signIn(cluster, member);
  for (const name of ["a", "b", "c", "d"]) await openstack.create("volume", { name, size: 1 });
  await ui.signIn("volumes", member);
  await expect(ui.main.getByRole("row")).toHaveCount(1 + 4);
  await select(ui, "this page");
  await expect(ui.region("Selection")).not.toContainText("Move to pool");
  const remove = () =>
    perform(ui, "Delete as a project member", ["Delete", ["Confirmation", "delete 4 volumes"], "Delete"]);

  await page.context().setOffline(true);
  await remove();
  await expectResult(ui, /0 of 4 succeeded.*Not attempted/);
  await page.context().setOffline(false);
  await remove();
  await expectResult(ui, "4 of 4 succeeded");
  await expect.poll(() => cluster.run("volume list")).not.toContain("lots/");
  await expect(ui.main).toContainText("No volumes");
});
