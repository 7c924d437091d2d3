import { decodeText } from '../../../../src/base/io/text-file.ts'
import { formatConfig } from '../../../../src/features/import/cli/run.ts'
import { fixture, fromBifromq } from '../../../modules/features/import/convert.ts'
import type { FuzzTarget } from '../fuzz.ts'

/** `flockmq import bifromq`. */
export const target: FuzzTarget = {
  samples: () => [Buffer.from(fixture('standalone.yml'))],
  run: (input) => formatConfig('bifromq', fromBifromq(decodeText(input))),
}
