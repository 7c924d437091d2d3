import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { TAIL_CHANNEL } from '../../../../src/stream/read/long-poll.ts'
import { expectFrozen, frozen, onChannel } from '../../../support/formats.ts'

frozen('long poll of a partition', onChannel(TAIL_CHANNEL.request), {
  request: [
    { tenant: 'acme' as TenantId, id: 'abcdef012345', partitions: 4, partition: 3, nextOffset: 300 },
    '{"tenant":"acme","id":"abcdef012345","partitions":4,"partition":3,"nextOffset":300}',
  ],
})

test('the channel of long polls and its responses are unchanged', () => {
  expect(TAIL_CHANNEL.number).toBe(18)
  expectFrozen(300, '333030', onChannel(TAIL_CHANNEL.answer))
  expectFrozen(null, '6e756c6c', onChannel(TAIL_CHANNEL.answer))
})
