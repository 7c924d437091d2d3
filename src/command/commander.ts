/**
 * Commander's classes with the types of `@commander-js/extra-typings`, which derive a command's arguments and flags from
 * its declaration. That package is not loaded at run time.
 */
import type * as Typed from '@commander-js/extra-typings'
import * as commander from 'commander'

export const { Argument, Command, CommanderError, InvalidArgumentError, Option } = commander as unknown as typeof Typed
export type Argument = Typed.Argument
export type Option = Typed.Option

/** A command with these arguments and flags. By default it has none yet. */
export type Command<Args extends unknown[] = [], Flags extends AnyFlags = NoFlags> = Typed.Command<
  Args,
  Flags,
  AnyFlags
>
export type AnyCommand = Typed.CommandUnknownOpts
export type AnyFlags = Typed.OptionValues
export type NoFlags = Record<never, never>

/** Receives the exit code of the command that ran. */
export type Finish = (exitCode: number) => void

/** The flags of the command that a function returns. If it returns an object of commands, `Verb` selects one. */
export type FlagsOf<
  Declare extends (...args: never[]) => unknown,
  Verb extends keyof ReturnType<Declare> = never,
> = DeclaredFlags<[Verb] extends [never] ? ReturnType<Declare> : ReturnType<Declare>[Verb]>

/** A flag without a value is typed as `true`. This widens it to `boolean`, so that code can default it to false. */
type DeclaredFlags<Declared> = Declared extends { opts(): infer Flags }
  ? { [Name in keyof Flags]: Flags[Name] extends true | undefined ? boolean : Flags[Name] }
  : never
