import { type ComponentChildren, Fragment } from "preact";
import { useState } from "preact/hooks";
import { naturally } from "../lib/collections";
import { Icon } from "./Icon";
import { Pager } from "./Pager";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** Makes the column sortable. Numbers start with the largest. */
  sort?: (row: T) => string | number;
  /** `number` aligns right; `prose` may wrap. */
  kind?: "number" | "prose";
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T) => string;
  empty: ComponentChildren;
  pageSize?: number;
  /** Content to show under a row, if any. */
  detail?: (row: T) => ComponentChildren;
}

const compare = (a: string | number, b: string | number) =>
  typeof a === "number" && typeof b === "number" ? a - b : naturally(String(a), String(b));

/** A sortable table in pages. It scrolls sideways within its card on narrow screens. */
export function Table<T>({ label, columns, rows, rowKey, empty, pageSize = 25, detail }: Props<T>) {
  const [order, setOrder] = useState({ title: "", descending: false });
  const [wantedPage, setPage] = useState(0);
  const [first] = rows;
  if (first === undefined) return <>{empty}</>;

  const key = columns.find((column) => column.title === order.title)?.sort;
  const sorted = key ? [...rows].sort((a, b) => compare(key(a), key(b)) * (order.descending ? -1 : 1)) : rows;
  const page = Math.min(wantedPage, Math.ceil(rows.length / pageSize) - 1);
  const sortBy = ({ title, sort }: Column<T>) => {
    setOrder({ title, descending: title === order.title ? !order.descending : typeof sort?.(first) === "number" });
    setPage(0);
  };

  const heading = (column: Column<T>) => {
    const active = column.title === order.title;
    const direction = order.descending ? "descending" : "ascending";
    return (
      <th key={column.title} scope="col" class={column.kind} aria-sort={active ? direction : undefined}>
        {column.sort ? (
          <button type="button" onClick={() => sortBy(column)}>
            {column.title}
            {active && <Icon name={order.descending ? "down" : "up"} />}
          </button>
        ) : (
          column.title
        )}
      </th>
    );
  };

  const line = (row: T) => {
    const more = detail?.(row);
    return (
      <Fragment key={rowKey(row)}>
        <tr>
          {columns.map((column) => (
            <td key={column.title} class={column.kind}>
              {column.cell(row)}
            </td>
          ))}
        </tr>
        {more && (
          <tr class="detail">
            <td colSpan={columns.length}>{more}</td>
          </tr>
        )}
      </Fragment>
    );
  };

  return (
    <>
      <div class="scroll" tabIndex={0} role="group" aria-label={`${label}, scrollable`}>
        <table aria-label={label}>
          <thead>
            <tr>{columns.map(heading)}</tr>
          </thead>
          <tbody>{sorted.slice(page * pageSize, (page + 1) * pageSize).map(line)}</tbody>
        </table>
      </div>
      <Pager label={label} page={page} size={pageSize} total={rows.length} onChange={setPage} />
    </>
  );
}
