// A data table. On a phone, each row becomes a block of labelled values.
import type { ComponentChildren } from "preact";

export interface Column<T> {
  title: string;
  /** Replaces the title in the header row. */
  header?: ComponentChildren;
  cell: (row: T) => ComponentChildren;
  /** A "text" column wraps, and takes the spare width. */
  kind?: "text" | "number" | "actions" | "select";
  hidden?: boolean;
}

interface TableProps<T> {
  label: string;
  rows: T[];
  /** Keeps the focus on the same item when a refresh reorders the rows. */
  rowKey?: (row: T) => string | number;
  columns: Column<T>[];
  empty?: ComponentChildren;
}

export function Table<T>({ label, rows, rowKey, columns, empty }: TableProps<T>) {
  if (rows.length === 0) return <>{empty}</>;
  const shown = columns.filter((column) => !column.hidden);
  return (
    <div class="table" tabIndex={0} role="group" aria-label={label}>
      <table aria-label={label}>
        <thead>
          <tr>
            {shown.map(({ title, header, kind }) => (
              <th key={title} scope="col" class={kind}>
                {header ?? title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={rowKey?.(row) ?? index}>
              {shown.map(({ title, kind, cell }) => (
                <td key={title} class={kind} data-label={title}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
