import { readUpload } from '../../../../src/features/users/files/upload.ts'
import type { FuzzTarget } from '../fuzz.ts'

const HASH = `$7$101$${'A'.repeat(16)}$${'B'.repeat(86)}==`
const CSV = `sep=;\r\nname;password;password_hash;roles;disabled;client_id\r\n"a;'=1";"p""w";;r1|r2;no;c\r\nb;;${HASH};"[""r,3""]";1;\r\n`

/** The files of `flockmq users import`, in every format. */
export const target: FuzzTarget = {
  samples: () => [
    Buffer.from(CSV),
    Buffer.from(`\uFEFF${CSV}`, 'utf16le'),
    Buffer.from(`user_id,password_hash,salt,is_superuser\nalice,${'ab'.repeat(32)},salt,false\n`),
    Buffer.from(`{"name": "a", "passwordHash": "${HASH}", "roles": ["r"], "disabled": true, "clientId": null}\n`),
    Buffer.from(`[\n{"user_id": "a", "password_hash": "${'ab'.repeat(32)}", "salt": "s"\n},\n{"name": "b"}]`),
    Buffer.from(`# users\nalice:${HASH}\ndefault/bob:${HASH}\n`),
  ],
  run: (input) => readUpload(input, 'default', { saltPosition: 'suffix' }),
}
