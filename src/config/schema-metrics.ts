import type { OptionTable } from '../base/option.ts'

/** Whom a node tells its figures, beside those who read /metrics. */
export const METRICS_OPTIONS = {
  influx: {
    type: 'group',
    sentence: 'Pushes the figures of /metrics to an InfluxDB, in its line protocol.',
    options: {
      url: {
        type: 'string',
        default: null,
        absent: 'nothing is pushed',
        pattern: '^https?://[!-~]{1,1000}$',
        allowed:
          'the address of its write request, such as http://influx:8086/write?db=flockmq, or for version 2 http://influx:8086/api/v2/write?org=me&bucket=flockmq',
        sentence: 'Where to.',
      },
      token: {
        type: 'secret',
        default: null,
        absent: 'none is sent',
        sentence: 'Its token; for version 1 `user:password`.',
      },
      periodSeconds: {
        type: 'integer',
        default: 10,
        min: 1,
        max: 3_600,
        unit: 'seconds',
        sentence: 'Time from one push to the next.',
      },
    },
  },
} as const satisfies OptionTable

/** `$SYS` topics. */
export const SYS_OPTIONS = {
  enabled: {
    type: 'boolean',
    default: false,
    sentence: 'Publishes figures of the cluster and of its nodes under $SYS/broker/, by the names that mosquitto uses.',
  },
  periodSeconds: {
    type: 'integer',
    default: 10,
    min: 1,
    max: 3_600,
    unit: 'seconds',
    sentence: 'Time from one value to the next.',
  },
  tenant: {
    type: 'string',
    default: 'default',
    pattern: '^[\\w.:@-]{1,64}$',
    allowed: '1 to 64 letters, digits and _ . : @ -',
    sentence: 'The tenant whose clients may read them; no other sees them.',
  },
} as const satisfies OptionTable
