import { MosquittoAcl } from '../../../../src/auth/mosquitto-acl.ts'
import { parseAclFile } from '../../../../src/auth/users-file.ts'
import { decodeText } from '../../../../src/base/io/text-file.ts'
import type { FuzzTarget } from '../fuzz.ts'

const SAMPLE = `# Anonymous clients
topic read $SYS/#
user alice
topic readwrite #
topic deny secret/#
pattern write devices/%u/%c/+
`

/** A mosquitto `acl_file`, and the decisions made from it. */
export const target: FuzzTarget = {
  samples: () => [Buffer.from(SAMPLE)],
  run(input) {
    const rules = parseAclFile(decodeText(input), 'acl')
    if (!(rules instanceof MosquittoAcl)) return
    const { acl } = rules.compile({ tenant: 'default', user: 'alice', clientId: 'c' })
    return [acl.publish('devices/alice/c/x'), acl.receive('secret/a'), acl.subscribe('$share/g/+/a')]
  },
}
