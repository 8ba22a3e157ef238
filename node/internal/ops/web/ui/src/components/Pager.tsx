import { count } from "../lib/format";

interface Props {
  label: string;
  page: number;
  size: number;
  total: number;
  onChange: (page: number) => void;
}

export function Pager({ label, page, size, total, onChange }: Props) {
  if (total <= size) return null;
  const end = Math.min(total, (page + 1) * size);
  return (
    <div class="pager" role="group" aria-label={`Pages of ${label}`}>
      <span class="muted" aria-live="polite">
        {count(page * size + 1)}–{count(end)} of {count(total)}
      </span>
      <button type="button" disabled={page === 0} onClick={() => onChange(page - 1)}>
        Previous
      </button>
      <button type="button" disabled={end === total} onClick={() => onChange(page + 1)}>
        Next
      </button>
    </div>
  );
}
