import type { Receiver, Route } from '../../../src/dist/contract.ts'
import { decodeCommands, encodeCommands, type RouteCommand, routeCommand } from '../../../src/dist/store/codec.ts'
import type { RouteOutcome, RouteQuery, RouteQueryResult } from '../../../src/dist/store/coprocessor.ts'
import { readRoute, routeKey, routeValue } from '../../../src/dist/store/schema.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { frozen, STRUCTURED } from '../../support/formats.ts'

const toRoute = (receiver: Receiver): Route => ({ tenant: 't' as TenantId, filter: 'a/+', receiver, incarnation: 300 })
const options = { qos: 2, noLocal: true, retainAsPublished: true, subscriptionId: 5 } as const
const inbox = 'c1' as InboxId
const group = { kind: 'group', group: 'g', ordered: false, member: { kind: 'node', node: 'n1', count: 3 } } as const

/** Encoded together with its length-prefixed key. */
frozen<Route>(
  'a route on disk',
  {
    encode: (route) => Buffer.concat([Buffer.of(routeKey(route).length), routeKey(route), routeValue(route)]),
    decode: (bytes) => readRoute(bytes.subarray(1, 1 + bytes[0]!), bytes.subarray(1 + bytes[0]!)),
  },
  {
    node: [toRoute({ kind: 'node', node: 'n1' }), '097400612f2b00016e31014072c00000000000'],
    inbox: [toRoute({ kind: 'inbox', inbox, options }), '097400612f2b00026331014072c000000000000000005e'],
    plugin: [toRoute({ kind: 'plugin', broker: 'b', receiver: 'r' }), '0a7400612f2b0003620072014072c00000000000'],
    'member on a node': [toRoute(group), '0c7400612f2b00046700016e31014072c0000000000000000003'],
    'persistent member': [
      toRoute({ ...group, member: { kind: 'inbox', inbox, incarnation: 300 } }),
      '0c7400612f2b00046700026331014072c00000000000',
    ],
    'member of an ordered group': [
      toRoute({ ...group, ordered: true }),
      '0c7400612f2b00056700016e31014072c0000000000000000003',
    ],
  },
)

frozen<readonly RouteCommand[]>(
  'route changes in the log',
  { encode: encodeCommands, decode: decodeCommands },
  {
    'add, remove': [
      [
        routeCommand('add', toRoute({ kind: 'node', node: 'n1' })),
        routeCommand('remove', toRoute({ kind: 'inbox', inbox, options })),
      ],
      '01020100097400612f2b00016e3109014072c000000000000206030263310d014072c000000000000000005e',
    ],
  },
)

const from = Buffer.from('k')
frozen<RouteQuery | RouteQueryResult | RouteOutcome>('queries and responses', STRUCTURED, {
  question: [
    { tenant: 't' as TenantId, from, limit: 300 },
    '010109030674656e616e740601740466726f6d07016b056c696d697404ac02',
  ],
  answer: [
    { routes: [toRoute({ kind: 'inbox', inbox, options })], next: from },
    '0101090206726f75746573080109040674656e616e740601740666696c7465720603612f2b0872656365697665720903046b696e640605696e626f7805696e626f7806026331076f7074696f6e73090403716f730402076e6f4c6f63616c031172657461696e41735075626c6973686564030e737562736372697074696f6e496404050b696e6361726e6174696f6e04ac02046e65787407016b',
  ],
  outcome: ['applied', '010106076170706c696564'],
})
