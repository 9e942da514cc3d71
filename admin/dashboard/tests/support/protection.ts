// Steps that the tests of schedules, backups and mirrors share.
import { expect } from "@playwright/test";
import type { Dashboard } from "./dashboard";

export const UNDERSTOOD = "I understand that this cannot be undone";

export const task = (ui: Dashboard, title: string) =>
  ui.region("Tasks").getByRole("row").filter({ hasText: title }).first();

/** Waits for a task to succeed, and dismisses it so that it cannot be taken for a later one. */
export async function succeeds(ui: Dashboard, title: string) {
  await expect(task(ui, title)).toContainText("Dismiss", { timeout: 120_000 });
  expect(await task(ui, title).textContent()).toContain("Done");
  await ui.click("Dismiss", task(ui, title));
  await expect(task(ui, title)).toBeHidden();
}

export async function pick(ui: Dashboard, ...volumes: string[]) {
  for (const name of volumes) {
    await ui.dialog.getByLabel("Find volumes").fill(name);
    await ui.dialog.getByRole("checkbox", { name, exact: true }).check();
  }
}
