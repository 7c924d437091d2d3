import { decodeText } from '../../../../src/base/io/text-file.ts'
import { fixture, fromDynamicSecurity } from '../../../modules/features/import/convert.ts'
import type { FuzzTarget } from '../fuzz.ts'

/** The JSON file of mosquitto's dynamic-security plugin. */
export const target: FuzzTarget = {
  samples: () => [Buffer.from(fixture('dynamic-security.json'))],
  run: (input) => fromDynamicSecurity(decodeText(input)),
}
