import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { assert } from '../assert.ts'

/** Returns the directory of the flockmq package. It searches upwards, because this module runs from src/ and from build/. */
export function packageRoot(): string {
  for (let directory = import.meta.dirname; ; directory = dirname(directory)) {
    if (existsSync(join(directory, 'package.json'))) return directory
    assert(dirname(directory) !== directory, "FlockMQ's package.json is missing: reinstall FlockMQ")
  }
}

export function protoDirectory(): string {
  return join(packageRoot(), 'proto')
}
