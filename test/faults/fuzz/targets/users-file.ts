import { readFileSync } from 'node:fs'
import { parseUsersFile } from '../../../../src/auth/users-file.ts'
import { decodeText } from '../../../../src/base/io/text-file.ts'
import type { FuzzTarget } from '../fuzz.ts'

/** The users file of `plugins.auth: file`, as YAML and as a mosquitto password file. */
export const target: FuzzTarget = {
  samples: () => [
    readFileSync('conf/users.example.yml'),
    Buffer.from(`alice:$7$101$${'A'.repeat(16)}$${'B'.repeat(86)}==\n`),
  ],
  run: (input) => parseUsersFile(decodeText(input), 'users'),
}
