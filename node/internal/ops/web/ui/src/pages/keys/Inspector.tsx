import { useRef } from "preact/hooks";
import { refreshAll } from "../../api/poll";
import { Card } from "../../components/Card";
import { href, route } from "../../lib/route";
import { useStore } from "../../lib/store";
import { Inspection } from "./Inspection";
import { keyParams } from "./typed";

export function Inspector() {
  const { params } = useStore(route);
  const input = useRef<HTMLInputElement>(null);
  const key = params.get("key");
  const base64 = params.get("key_base64");
  const submit = (event: Event) => {
    event.preventDefault();
    const wanted = input.current?.value ?? "";
    if (wanted === key) refreshAll();
    else location.assign(href("keys", keyParams(wanted)));
  };
  return (
    <Card title="Inspect a key" hint="Where it lives, and which version each replica has. Values are never shown.">
      <form class="inline" onSubmit={submit}>
        <input
          ref={input}
          class="mono"
          aria-label="Key"
          placeholder="user:1234"
          defaultValue={key ?? ""}
          required
          autocomplete="off"
          autocapitalize="none"
          spellcheck={false}
        />
        <button type="submit" class="primary">
          Inspect
        </button>
      </form>
      {base64 ? <Inspection params={{ key_base64: base64 }} /> : key && <Inspection params={{ key }} />}
    </Card>
  );
}
