// Shows the names that people gave in place of generated ones such as volume-UUID, in a name or in a whole message.
import { useEffect, useState } from "preact/hooks";
import { get } from "../api/client";
import { authentication } from "../state/authentication";

const GENERATED = /[a-z]-[0-9a-f]{8}-[0-9a-f-]{27}/;
const REFRESH_MS = 10_000;
/** Keeps the URL within the limits of proxies. */
const BATCH_LENGTH = 2000;

let batch: { lines: string[]; reply: Promise<string[]> } | undefined;

/** Sends the texts of one rendering in one request. */
async function lookUp(text: string): Promise<string> {
  if (!batch || batch.lines.join().length + text.length > BATCH_LENGTH) {
    const lines: string[] = [];
    const reply = new Promise((resolve) => setTimeout(resolve)).then(async () => {
      batch = undefined;
      const query = new URLSearchParams({ text: lines.join("\n") });
      return (await get<{ text: string }>(`/names?${query.toString()}`)).text.split("\n");
    });
    batch = { lines, reply };
  }
  const start = batch.lines.length;
  const end = batch.lines.push(...text.split("\n"));
  return (await batch.reply).slice(start, end).join("\n");
}

/** Returns the text as it is until the names arrive, and for a user who may not see other projects. */
export function useNamed(text: string): string {
  const [known, setKnown] = useState({ text, named: text });
  useEffect(() => {
    const current = authentication.get();
    if (!GENERATED.test(text) || current.state !== "signed-in" || !current.session.see_cluster) return;
    let active = true;
    const refresh = () =>
      void lookUp(text).then(
        (named) => active && setKnown({ text, named }),
        () => undefined,
      );
    refresh();
    const timer = setInterval(() => document.hidden || refresh(), REFRESH_MS);
    return () => {
      active = false;
      clearInterval(timer);
    };
  }, [text]);
  return known.text === text ? known.named : text;
}

export function Named({ text }: { text: string }) {
  return <bdi title={text}>{useNamed(text)}</bdi>;
}
