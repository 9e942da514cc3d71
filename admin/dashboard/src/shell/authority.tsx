// Tells an administrator without cluster authority how to get it.
import { useState } from "preact/hooks";
import { Copyable } from "../components/copyable";
import { Notice } from "../components/indicators";
import { useSession } from "../state/authentication";

export function AuthorityNotice() {
  const missing = useSession().missing_authority;
  const [dismissed, setDismissed] = useState(false);
  if (!missing || dismissed) return null;
  return (
    <Notice tone="info">
      <div class="stack tight">
        <p>{missing.message}</p>
        {missing.command && <Copyable label="Command that grants cluster authority" text={missing.command} />}
        <div class="row">
          <button class="small" onClick={() => setDismissed(true)}>
            Hide
          </button>
        </div>
      </div>
    </Notice>
  );
}
