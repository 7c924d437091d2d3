import { resolve } from 'node:path'
import type { Launch } from '../node/contract.ts'
import { type ConfigFlags, configFileOf } from './load-config.ts'

/** Describes this start, for messages that suggest another one. A checkout has no `flockmq` on its PATH. */
export function launchOf(flags: ConfigFlags): Launch {
  const { npm_lifecycle_event: script, npm_package_name: name } = process.env
  const file = configFileOf(flags)
  return {
    command: script === 'start' && name === 'flockmq' ? 'npm start --' : 'flockmq start',
    file: file === null ? null : resolve(file),
  }
}
