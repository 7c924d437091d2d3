import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { assert } from '../base/assert.ts'

/** Finds the proto/ directory at the package root, above build/ and src/. */
export function protoDirectory(): string {
  for (let directory = import.meta.dirname; ; directory = dirname(directory)) {
    if (existsSync(join(directory, 'proto', 'flockmq', 'link.proto'))) return join(directory, 'proto')
    assert(dirname(directory) !== directory, "The package's proto/ directory is missing")
  }
}
