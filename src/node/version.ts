import { existsSync, readFileSync } from 'node:fs'

/**
 * Returns the version from the nearest package.json above this file. The build id follows after a `+`, to distinguish
 * builds between two releases.
 */
export function version(): string {
  let directory = new URL('./', import.meta.url)
  let build = ''
  while (!existsSync(new URL('package.json', directory))) {
    const id = new URL('build-id', directory)
    if (existsSync(id)) build = `+${readFileSync(id, 'utf8').trim()}`
    directory = new URL('../', directory)
  }
  const { version } = JSON.parse(readFileSync(new URL('package.json', directory), 'utf8')) as { version: string }
  return version + build
}
