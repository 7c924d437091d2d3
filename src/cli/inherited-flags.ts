import type { Command } from '../command/commander.ts'

/**
 * Gives a subcommand the flags of its parents before it runs. A parent parses every flag that it declares, even after
 * the subcommand's name, so a typed value is always passed down. A parent's default is passed down only for a flag that
 * the subcommand does not declare. Commander's own merge of the flags lets the parent's default win.
 */
export function inheritFlags(program: Command): void {
  program.hook('preAction', (_program, command) => {
    const declared = new Set(command.options.map((option) => option.attributeName()))
    for (let parent = command.parent; parent !== null; parent = parent.parent) {
      for (const [name, value] of Object.entries(parent.opts())) {
        const source = parent.getOptionValueSource(name)
        if (source !== 'default' || !declared.has(name)) command.setOptionValueWithSource(name, value, source)
      }
      for (const option of parent.options) declared.add(option.attributeName())
    }
  })
}
