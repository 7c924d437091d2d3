import type { OptionTable } from '../base/options/option.ts'

/** Options for evening out client connections across nodes. */
export const REBALANCE_OPTIONS = {
  automatic: {
    type: 'boolean',
    default: false,
    sentence:
      'Rebalances connections automatically. Use it only if clients can reconnect to another node, through a load balancer or an address list.',
  },
  spreadPercent: {
    type: 'integer',
    default: 20,
    min: 0,
    max: 10_000,
    unit: 'percent',
    sentence:
      'A node moves connections away when its connection count exceeds the mean of all nodes by this percentage.',
  },
  perSecond: {
    type: 'integer',
    default: 50,
    min: 1,
    max: 100_000,
    unit: 'per second',
    sentence: 'Default maximum rate at which a node disconnects clients to rebalance or drain.',
  },
  noticeSeconds: {
    type: 'integer',
    default: 5,
    min: 0,
    max: 3_600,
    unit: 'seconds',
    sentence:
      'How long a drained or slow node reports that it is not ready before it closes its MQTT ports and disconnects its clients. A load balancer should notice within this time.',
  },
  reference: {
    type: 'string',
    default: null,
    absent: 'redirected clients are not given this node as a Server Reference',
    pattern: '^[!-~]{1,256}$',
    allowed: '1 to 256 characters without spaces, such as mqtt-2.example.net:1883',
    sentence:
      'Client-facing address of this node. Other nodes send it as the Server Reference when they redirect MQTT 5 clients here.',
  },
} as const satisfies OptionTable
