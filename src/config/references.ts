import { homedir } from 'node:os'
import { join } from 'node:path'
import { describeFileError, readTextFileSync } from '../base/io/text-file.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/**
 * Thrown when a configuration value refers to an environment variable, file or home directory that is not available.
 * The message never holds a secret.
 */
export class UnresolvedReference extends Error {
  override name = 'UnresolvedReference'
}

export interface Expanded {
  text: string
  /** The environment variables that were substituted into the value. */
  variables: string[]
  /** The files that parts of the value came from. With any, the value must be treated as a secret. */
  files: string[]
}

const SECRET_FILE_BYTES_MAX = 64 * 1024
const NESTING_MAX = 8
const VARIABLE = /^([A-Za-z_]\w*)(?:(:?)([-?])([\s\S]*))?$/
const SYNTAX = `write \${NAME}, \${NAME:-default} or \${file:PATH}, or $\${ for a literal \${`

/**
 * Expands `${NAME}`, `${NAME:-default}`, `${NAME:?message}` and `${file:PATH}` in one parsed value. `$${` is a literal `${`, and
 * every other `$` is left alone. Substituted text is never expanded again. Throws {@link UnresolvedReference}.
 *
 * @param keepsPlaceholders leaves lower-case names such as `${username}` unchanged
 */
export function expandReferences(text: string, environment: Environment, keepsPlaceholders = false): Expanded {
  const result: Expanded = { text: '', variables: [], files: [] }

  function expand(input: string, depth: number): string {
    if (depth > NESTING_MAX)
      throw new UnresolvedReference(`variable or file references are nested more than ${NESTING_MAX} deep`)
    let output = ''
    let position = 0
    for (let start = input.indexOf('${'); start >= 0; start = input.indexOf('${', position)) {
      output += input.slice(position, start)
      if (start > position && input[start - 1] === '$') {
        output += '{'
        position = start + 2
        continue
      }
      const end = closingBrace(input, start + 2)
      output += resolve(input.slice(start + 2, end), depth)
      position = end + 1
    }
    return output + input.slice(position)
  }

  function resolve(reference: string, depth: number): string {
    if (keepsPlaceholders && /^[a-z][a-z_.]*$/.test(reference)) return `\${${reference}}`
    const [, name, colon, operator, operand = ''] = VARIABLE.exec(reference) ?? []
    if (name === undefined) {
      if (!reference.startsWith('file:')) throw new UnresolvedReference(`invalid reference; ${SYNTAX}`)
      const path = expandHome(expand(reference.slice('file:'.length), depth + 1), environment)
      result.files.push(path)
      return readSecretFile(path)
    }
    const value = Object.hasOwn(environment, name) ? environment[name] : undefined
    // As in the shell, the forms with a colon, such as `${NAME:-default}`, treat an empty variable as unset.
    if (value !== undefined && !(colon && value === '')) {
      result.variables.push(name)
      return value
    }
    if (operator === '-') return expand(operand, depth + 1)
    const advice = operand === '' ? `export it, or write \${${name}:-default}` : operand
    throw new UnresolvedReference(
      `the environment variable ${name} is ${value === '' ? 'empty' : 'not set'}; ${advice}`,
    )
  }

  result.text = expand(text, 0)
  return result
}

function closingBrace(text: string, from: number): number {
  for (let index = from, open = 1; index < text.length; index++) {
    if (text[index] === '{') open++
    else if (text[index] === '}' && --open === 0) return index
  }
  throw new UnresolvedReference(`\${ has no closing brace; ${SYNTAX}`)
}

/** Replaces a leading `~` with the home directory. Throws {@link UnresolvedReference} for `~user/`. */
export function expandHome(path: string, environment: Environment): string {
  if (/^~[\w.-]+\//.test(path)) {
    throw new UnresolvedReference(
      '~user is not supported; write the full path, or ./~name for a directory of that name',
    )
  }
  if (!/^~($|[/\\])/.test(path)) return path
  return join(environment.HOME || systemHome(), path.slice(1))
}

function systemHome(): string {
  try {
    const home = homedir()
    if (home !== '') return home
  } catch {
    // The home directory is unknown: a container may run as a user that has no entry in /etc/passwd.
  }
  throw new UnresolvedReference('~ cannot be expanded: HOME is not set; write the full path')
}

/** The content of a secret file, without surrounding white space. Throws {@link UnresolvedReference}. */
export function readSecretFile(path: string): string {
  // Quote `path` in error messages only if it looks like a file path. Otherwise the user may have entered the secret
  // itself where its file name belongs, and the error would reveal it.
  const file = /^(\.{0,2}\/[\w.-]+\/|\.{1,2}\/)|\.[a-z]{3,6}$/.test(path) ? `the file "${path}"` : 'the file'
  let text: string
  try {
    text = readTextFileSync(path, SECRET_FILE_BYTES_MAX).trim()
  } catch (error) {
    throw new UnresolvedReference(`cannot read ${file}: ${describeFileError(error)}`)
  }
  if (text === '') throw new UnresolvedReference(`${file} is empty`)
  // Reject a secret file that is not UTF-8: decoding maps every invalid byte to the same character, which would weaken
  // a binary key.
  if (text.includes('\uFFFD'))
    throw new UnresolvedReference(`${file} is not UTF-8 text; write the secret as hex or base64`)
  return text
}
