const BYTE_UNITS = [
  ['GiB', 1024 ** 3],
  ['MiB', 1024 ** 2],
  ['KiB', 1024],
] as const

/**
 * Formats the value of a setting or a connector option as text, such as `64MiB`. Nothing is rounded, so the API parses
 * the text back to the same value.
 */
export function formatOption({ unit }: { unit?: string }, value: unknown): string {
  if (typeof value === 'number' && value > 0 && unit?.startsWith('bytes')) {
    const exact = BYTE_UNITS.find(([, factor]) => value % factor === 0)
    if (exact !== undefined) return `${value / exact[1]}${exact[0]}`
  }
  return typeof value === 'object' && value !== null && !Array.isArray(value)
    ? JSON.stringify(value)
    : [value ?? ''].flat().join('\n')
}
