/** Lists the options of each connector type, so that an API client can generate a form for configuring a connector. */
import { entryOptions, type OptionTable, type ScalarOption } from '../../base/options/option.ts'
import { CONNECTORS_OPTION } from '../../connectors/definition.ts'
import { CONNECTOR_TYPES, kindOf } from '../../connectors/kinds.ts'

type ListedOption = { key: string; type: ScalarOption['type'] | 'records'; sentence: string }

const FIELDS = new Set(['type', 'sentence', 'default', 'min', 'max', 'unit', 'choices', 'required', 'absent'])

export function listConnectorTypes() {
  const types = CONNECTOR_TYPES.map((type) => {
    const { label, description, connectionKeys, addressExample, optionLabels = {} } = kindOf(type)
    const options = flatten(entryOptions(CONNECTORS_OPTION, type), '')
    return { type, label, description, connectionKeys, addressExample, optionLabels, options }
  })
  return { types }
}

function flatten(table: OptionTable, prefix: string): ListedOption[] {
  return Object.entries(table).flatMap(([name, spec]) => {
    const key = `${prefix}${name}`
    if (spec.type === 'group') return flatten(spec.options, `${key}.`)
    const option = {
      key,
      ...Object.fromEntries(Object.entries(spec).filter(([field]) => FIELDS.has(field))),
    } as ListedOption
    return spec.type === 'records' ? [option, ...flatten(spec.entries, `${key}.*.`)] : [option]
  })
}
