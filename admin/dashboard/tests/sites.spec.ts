import { expect, test } from "./support/fixtures";

test.afterAll(async ({ cluster }) => {
  await cluster.recover();
  await cluster.run("pool delete wide");
  await cluster.run("osd place 3 --zone east");
});

test("the overview says what the loss of each site would cost", async ({ ui, cluster }) => {
  await cluster.run("osd place 3 --zone west");
  await cluster.run("pool create wide --stretch");
  await ui.signIn("");
  const panel = ui.region("Sites");
  const site = (name: string) => panel.getByRole("row", { name });
  await expect(site("east")).toContainText(/Preferred.*Healthy.*3 of 3/);
  await expect(panel).toContainText(/wide \(1\+1\).*WitnessNone/);
  await ui.inspect("sites");

  cluster.kill("osd.3");
  await expect(site("west")).toContainText("Down");
  await expect(site("east")).toContainText(/no complete copy is left of .*wide/i);
  await expect(ui.main).toContainText(/site west is down/i);
  await ui.inspect("site down");
});
