import type { ComponentChildren, VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { setQuery, useRoute } from '../router.ts'
import { Button } from './button.tsx'
import { Icon } from './icon.tsx'

export interface Column<Row> {
  header: string
  cell(row: Row): ComponentChildren
  /**
   * Marks a column of numbers or of action buttons. Both are right-aligned, and an `actions` column also hides its
   * header.
   */
  kind?: 'number' | 'actions'
  /** Hides the column on a narrow screen. */
  wide?: boolean
  /** Makes the column sortable: its header becomes a button that passes this key to `onSort`. */
  sort?: string
}

interface TableProps<Row> {
  /** The accessible name of the table. */
  label: string
  /** The table's columns. `false` entries are skipped, so that a column can be conditional. */
  columns: readonly (Column<Row> | false)[]
  rows: readonly Row[]
  rowKey(row: Row, index: number): string | number
  /** Shown instead of a table without rows. */
  empty: ComponentChildren
  sorted?: { by: string; order: 'ascending' | 'descending' }
  onSort?(key: string): void
}

export function Table<Row>({ label, columns, rows, rowKey, empty, sorted, onSort }: TableProps<Row>): VNode {
  if (rows.length === 0) return <>{empty}</>
  const shown = columns.filter((column) => column !== false)
  const classOf = ({ kind, wide }: Column<Row>) => `${kind ?? ''} ${wide ? 'wide' : ''}`
  const header = (column: Column<Row>) => {
    const { sort, kind } = column
    const order = sort !== undefined && sorted?.by === sort ? sorted.order : undefined
    return (
      <th key={column.header} scope="col" class={classOf(column)} aria-sort={order}>
        {sort === undefined ? (
          <span class={kind === 'actions' ? 'sr-only' : undefined}>{column.header}</span>
        ) : (
          <button type="button" onClick={() => onSort?.(sort)}>
            {column.header}
            <Icon name={order === 'ascending' ? 'up' : 'down'} />
          </button>
        )}
      </th>
    )
  }
  return (
    <Scrollable label={label}>
      <table aria-label={label}>
        <thead>
          <tr>{shown.map(header)}</tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={rowKey(row, index)}>
              {shown.map((column) => (
                <td key={column.header} class={classOf(column)}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Scrollable>
  )
}

/** A box whose content may overflow. It takes the focus, so that the arrow keys can scroll it. */
export function Scrollable(props: { label: string; class?: string; children: ComponentChildren }): VNode {
  const focusable = { role: 'group', tabIndex: 0, 'aria-label': props.label } as const
  return (
    <div class={`scrollable ${props.class ?? ''}`} {...focusable}>
      {props.children}
    </div>
  )
}

/**
 * Pages through a list by cursor. The cursor is the query parameter `after`, which the screen passes to the API, and
 * clears when a filter changes. If the last page loses all its `rows`, the previous page is shown.
 */
export function Pager(props: {
  rows: readonly unknown[]
  next: string | null
  param?: string
  children?: ComponentChildren
}): VNode | null {
  const { rows, next, param = 'after', children } = props
  const after = useRoute().query[param]
  const [previous, setPrevious] = useState<ReadonlyMap<string, string | undefined>>(new Map())
  const back = () => setQuery({ [param]: previous.get(after!) })
  const hadRows = useRef(false)
  useEffect(() => {
    if (hadRows.current && rows.length === 0 && next === null && after !== undefined) back()
    hadRows.current = rows.length > 0
  }, [rows.length])
  if (after === undefined && next === null && !children) return null
  const forward = () => {
    setPrevious(new Map(previous).set(next!, after))
    setQuery({ [param]: next })
  }
  return (
    <div class="pager">
      <span class="muted">{children}</span>
      {(after !== undefined || next !== null) && (
        <div class="row">
          <Button small disabled={after === undefined} onClick={back}>
            {after === undefined || previous.has(after) ? 'Previous' : 'First page'}
          </Button>
          <Button small disabled={next === null} onClick={forward}>
            Next
          </Button>
        </div>
      )}
    </div>
  )
}
