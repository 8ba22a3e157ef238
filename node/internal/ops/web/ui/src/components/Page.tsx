import type { ComponentChildren } from "preact";

export function Page(props: { title: string; actions?: ComponentChildren; children: ComponentChildren }) {
  return (
    <>
      <div class="page-head">
        <h1>{props.title}</h1>
        <div class="actions">{props.actions}</div>
      </div>
      {props.children}
    </>
  );
}
