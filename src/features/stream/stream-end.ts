/**
 * Returns the `to` time that selects a stream's present messages and no later ones, or null if it has none. The console
 * imports this file, so it loads nothing.
 */
export function endOfStored({ newestAt }: { newestAt: string | null }): string | null {
  return newestAt === null ? null : new Date(Date.parse(newestAt) + 1).toISOString()
}
