import type { BooleanOption, ChoiceOption, IntegerOption, ListOption } from '../base/options/option.ts'
import type { Gate } from '../cluster/feature-gates.ts'

/** A table of tenant settings by name. Every setting has a default and can change without a restart. */
export interface SettingTable {
  readonly [name: string]: (BooleanOption | IntegerOption | ChoiceOption | ListOption) & {
    readonly default: boolean | number | string | readonly string[]
    readonly live: true
    /**
     * The feature gate that must be open before the setting is stored in the cluster. Every setting that the previous
     * release does not know needs one.
     * @internal
     */
    readonly gate?: Gate
    /**
     * The feature gates of the choices and values that are newer than the setting itself.
     * @internal
     */
    readonly choiceGates?: Readonly<Record<string, Gate>>
  }
}
