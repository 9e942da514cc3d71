// A command or other text with a button that copies it.
import { useRef, useState } from "preact/hooks";

export function Copyable({ label, text }: { label: string; text: string }) {
  const code = useRef<HTMLElement>(null);
  const [outcome, setOutcome] = useState<string>();
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setOutcome("Copied");
    } catch {
      // Browsers offer the clipboard only on HTTPS and localhost.
      if (code.current) getSelection()?.selectAllChildren(code.current);
      setOutcome("Press Ctrl+C");
    }
  }
  return (
    <div class="copyable" role="group" aria-label={label}>
      <code ref={code}>{text}</code>
      <button
        type="button"
        class="small"
        aria-live="polite"
        onClick={() => void copy()}
        onBlur={() => setOutcome(undefined)}
      >
        {outcome ?? "Copy"}
      </button>
    </div>
  );
}
