/** Lists the options of each connector type, so that an API client can generate a form for configuring a connector. */
import { entryOptions, type OptionTable } from '../../base/option.ts'
import { CONNECTORS_OPTION } from '../../connectors/definition.ts'

interface ConnectorType {
  type: string
  options: object[]
}

const FIELDS = new Set(['type', 'sentence', 'default', 'min', 'max', 'unit', 'choices', 'required', 'absent'])

export function listConnectorTypes(): { types: ConnectorType[] } {
  const types = CONNECTORS_OPTION.entries.type.choices.map((type) => {
    return { type, options: flatten(entryOptions(CONNECTORS_OPTION, type), '') }
  })
  return { types }
}

function flatten(table: OptionTable, prefix: string): object[] {
  return Object.entries(table).flatMap(([name, spec]) => {
    const key = `${prefix}${name}`
    if (spec.type === 'group') return flatten(spec.options, `${key}.`)
    const option = { key, ...Object.fromEntries(Object.entries(spec).filter(([field]) => FIELDS.has(field))) }
    return spec.type === 'records' ? [option, ...flatten(spec.entries, `${key}.*.`)] : [option]
  })
}
