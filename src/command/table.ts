import { escapeJson, escapeLines, escapeText } from '../base/text/escape.ts'

/**
 * Formats rows as aligned columns. The first row is the header, and `right` holds the titles of right-aligned columns.
 */
export function formatTable(texts: readonly string[][], right: ReadonlySet<string> = new Set()): string {
  const rows = texts.map((cells) => cells.map(escapeText))
  const widths = rows[0]!.map((_, column) => rows.reduce((most, cells) => Math.max(most, cells[column]!.length), 0))
  const alignRight = rows[0]!.map((title) => right.has(title))
  const lines = rows.map((cells) =>
    cells
      .map((cell, column) => (alignRight[column] ? cell.padStart(widths[column]!) : cell.padEnd(widths[column]!)))
      .join('  '),
  )
  return lines.map((line) => `${line.trimEnd()}\n`).join('')
}

/** Formats a size, such as `512 B` or `3.4 MiB`. */
export function formatBytes(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let value = bytes
  let unit = 0
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024
    unit++
  }
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`
}

export function formatNumber(value: number | null, format: (value: number) => string = String): string {
  return value === null ? '-' : format(value)
}

/** Formats a duration in its two largest units: `3d4h`, `2m10s`, `7s`. */
export function formatAge(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000))
  const parts = [
    [Math.floor(seconds / 86_400), 'd'],
    [Math.floor(seconds / 3_600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'm'],
    [seconds % 60, 's'],
  ] as const
  const first = parts.findIndex(([count]) => count > 0)
  if (first === -1) return '0s'
  return parts
    .slice(first, first + 2)
    .map(([count, unit]) => `${count}${unit}`)
    .join('')
}

/** Escapes control characters and appends a line feed. */
export function formatLine(text: string): string {
  return `${escapeText(text)}\n`
}

export function formatUnreachableNodes(silent: readonly { node: string; error: string }[]): string {
  return silent.map(({ node, error }) => formatLine(`node ${node} did not respond: ${error}`)).join('')
}

/** Formats a value as JSON with control characters escaped, and appends a line feed. */
export function formatJson(value: unknown, indent = 0): string {
  return `${escapeJson(JSON.stringify(value, null, indent))}\n`
}

/** Returns the payload of a message that the API has sent. */
export function payloadOf({ payload = '', payloadBase64 }: { payload?: string; payloadBase64?: string }): Buffer {
  return payloadBase64 === undefined ? Buffer.from(payload) : Buffer.from(payloadBase64, 'base64')
}

/**
 * Prepares a message payload for standard output. Control characters are escaped for a terminal, while a pipe or a file
 * gets the bytes unchanged.
 */
export function formatPayload(payload: Uint8Array): Uint8Array {
  return process.stdout.isTTY ? Buffer.from(escapeLines(Buffer.from(payload).toString())) : payload
}
