import { expect, test } from "./support/fixtures";
import { OpenStack } from "./support/openstack";

const MARKUP = "<img src=x onerror=alert(1)>";

test.beforeAll(async ({ cluster }) => {
  await cluster.run("volume create timed --size 64MiB");
  await cluster.run("schedule create hourly --volumes timed --every 1h --keep-last 3 --keep-daily 7");
  await cluster.run("schedule create nightly --keep-last 2 --label", `tier=${MARKUP}`, "--cron", "0 2 * * *");
  // No directory can exist below a file, so every run fails with this path in its error.
  await cluster.run("schedule create saved --every 1h --keep-last 2 --metadata", `${import.meta.filename}/${MARKUP}`);
});

test.afterAll(async ({ cluster }) => {
  for (const name of ["hourly", "nightly", "saved"]) await cluster.run(`schedule delete ${name}`);
});

test("an administrator pauses and resumes a schedule", async ({ ui, cluster }) => {
  await ui.signIn("schedules");
  const row = ui.row("hourly");
  await expect(row).toContainText(/Snapshots of volume timed.*Waiting.*Every 1h.*Keeps last 3, 7 daily/);
  await ui.click("Pause", row);
  await expect(row).toContainText("Paused");
  expect(await cluster.run("status")).toContain("1 paused");
  await expect(ui.row("saved")).toContainText("Failing");
  await expect(ui.row("saved").getByRole("button")).toHaveCount(0);
  await ui.inspect("schedules");
  await ui.click("Resume", row);
  await expect(row).toContainText("Waiting");
});

test("an auditor sees targets and errors as text, and has no actions", async ({ page, ui, cluster }) => {
  await ui.signIn("schedules", await (await OpenStack.signIn(cluster)).addUser("planner", "auditor"));
  await expect(ui.row("nightly")).toContainText(`label tier=${MARKUP}`);
  await expect(ui.row("saved").getByText("The last run failed")).toContainText(MARKUP);
  await expect(page.locator("[onerror]")).toHaveCount(0);
  await expect(ui.main.getByRole("button")).toHaveCount(0);
  await page.setViewportSize({ width: 375, height: 740 });
  await ui.inspect("schedules phone");
});
