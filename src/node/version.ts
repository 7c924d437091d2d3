import { existsSync, readFileSync } from 'node:fs'

/**
 * The version in our package.json, the nearest one above this file, wherever it was built to; and behind a `+` which build
 * of it this is, for those between two versions all have the name of the first.
 */
export function version(): string {
  let folder = new URL('./', import.meta.url)
  let build = ''
  while (!existsSync(new URL('package.json', folder))) {
    const id = new URL('build-id', folder)
    if (existsSync(id)) build = `+${readFileSync(id, 'utf8').trim()}`
    folder = new URL('../', folder)
  }
  const { version } = JSON.parse(readFileSync(new URL('package.json', folder), 'utf8')) as { version: string }
  return version + build
}
