import type { OptionTable, OptionValues } from '../../base/option.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX, TLS_OPTIONS } from '../options.ts'

/** The options of a connector of type `mqtt`, in addition to the common ones. */
export const MQTT_OPTIONS = {
  url: { type: 'list', default: [], required: true, sentence: 'Addresses of the other broker, tried in order.' },
  username: { type: 'string', default: null, absent: 'none', sentence: 'User name at the other broker.' },
  password: { type: 'secret', default: null, absent: 'none', sentence: 'Password at the other broker.' },
  out: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Messages to send to the other broker.',
    entries: {
      ...OUT_RULE_OPTIONS,
      remotePrefix: {
        type: 'string',
        default: null,
        absent: 'none',
        sentence: 'Prefix of the topic at the other broker.',
      },
    },
  },
  in: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Messages to receive from the other broker.',
    entries: {
      filter: { type: 'string', default: null, required: true, sentence: 'Topic filter of the messages to receive.' },
      qos: { type: 'choice', default: 1, choices: [0, 1], sentence: 'QoS of the subscription.' },
      remotePrefix: {
        type: 'string',
        default: null,
        absent: 'none',
        sentence: 'Prefix of the topic at the other broker.',
      },
    },
  },
  tls: { type: 'group', sentence: 'TLS towards the other side.', options: TLS_OPTIONS },
} as const satisfies OptionTable

export type MqttDefinition = { type: 'mqtt' } & CommonOptions & OptionValues<typeof MQTT_OPTIONS>

/** Checks the rules that involve several options. Each option on its own is already valid. */
export function checkMqttDefinition({ tls }: MqttDefinition): DefinitionProblem[] {
  return (tls.cert === null) === (tls.key === null)
    ? []
    : [{ key: 'tls.key', problem: 'must be set together with tls.cert' }]
}
