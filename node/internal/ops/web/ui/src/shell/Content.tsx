import { useErrorBoundary } from "preact/hooks";
import { explain } from "../api/client";
import { Empty } from "../components/Empty";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { href } from "../lib/route";
import { pages } from "./pages";
import type { PageProps } from "./props";

/** The current page. If it fails to render, the rest of the console keeps working. */
export function Content({ page, item, ...props }: PageProps & { page: string; item: string }) {
  const [failure] = useErrorBoundary((error) => console.error(error)) as [unknown, unknown];
  if (failure) {
    return <Notice tone="bad">This page could not be shown: {explain(failure)}. Reload the console.</Notice>;
  }
  const entry = pages.find(({ id }) => id === page);
  if (entry?.Item && item) return <entry.Item id={item} {...props} />;
  if (entry) return <entry.View {...props} />;
  return (
    <Page title="Not found">
      <Empty title="The console has no such page">
        Go to the <a href={href("overview")}>overview</a>.
      </Empty>
    </Page>
  );
}
