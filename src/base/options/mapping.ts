/** Whether a value is an object with named fields, as a YAML mapping or a JSON object is. Arrays and null are not. */
export function isMapping(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
