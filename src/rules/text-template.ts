/**
 * Templates for text that a connector or rule derives from a message, such as `site-{topic[1]}`. The syntax has no `$`,
 * because the configuration file expands `${NAME}` to an environment variable. `{{` and `}}` are literal braces.
 */
import { BrokerError, invalidArgument } from '../base/errors.ts'
import type { Message } from '../domain/message.ts'

/** Renders a compiled template. Rendering runs once per message, so all parsing is done at compile time. */
export type Template<Input> = (input: Input) => string

/**
 * The placeholders that a template may use, each with the function that returns its value. A key such as `clientId` has
 * no argument. A key such as `topic[N]` takes a number, and one such as `header[NAME]` takes any text. The function
 * receives that number or text as `argument`.
 */
export type Placeholders<Input> = Readonly<Record<string, (input: Input, argument: string) => string>>

export const TEMPLATE_LENGTH_MAX = 2_048

const TOKEN = /\{\{|\}\}|\{([^{}]*)\}|[{}]|[^{}]+/g

export interface TemplateToken {
  kind: 'literal' | 'placeholder' | 'unmatched'
  /** The literal text, the placeholder without its braces, or the unmatched brace. */
  text: string
  /** The token's offset in the template. */
  index: number
}

export function templateTokens(text: string): TemplateToken[] {
  return Array.from(text.matchAll(TOKEN), ({ 0: token, 1: placeholder, index }) => {
    if (placeholder !== undefined) return { kind: 'placeholder', text: placeholder, index }
    if (token === '{' || token === '}') return { kind: 'unmatched', text: token, index }
    return { kind: 'literal', text: token === '{{' || token === '}}' ? token[0]! : token, index }
  })
}

/**
 * Returns the placeholders, such as `{clientId}`, that a connector's templates may use for an outgoing message.
 * `{topic[N]}` is the topic level N, counted from 0. It is empty if the topic has no such level.
 */
export function messagePlaceholders(tenant: string): Placeholders<Message> {
  return {
    topic: (message) => message.topic,
    'topic[N]': (message, level) => message.topic.split('/', Number(level) + 1)[Number(level)] ?? '',
    clientId: (message) => message.publisher,
    tenant: () => tenant,
    qos: (message) => String(message.qos),
  }
}

/**
 * Compiles a template, or throws INVALID_ARGUMENT with the cause. The error omits the template's literal text, which may
 * hold a secret.
 *
 * @param encode escapes the value of each placeholder; the literal text is left as it is
 */
export function compileTemplate<Input>(
  text: string,
  placeholders: Placeholders<Input>,
  encode: (value: string) => string = (value) => value,
): Template<Input> {
  if (text.length > TEMPLATE_LENGTH_MAX)
    throw invalidArgument(`the template is longer than ${TEMPLATE_LENGTH_MAX} characters`)
  const parts: (string | Template<Input>)[] = []
  for (const { kind, text: token, index } of templateTokens(text)) {
    if (kind === 'placeholder') {
      const read = resolve(token, index, placeholders)
      parts.push((input) => encode(read(input)))
    } else if (kind === 'unmatched') {
      throw invalidArgument(
        `the template has an unmatched "${token}" at position ${index + 1}: write "${token}${token}" for a literal brace`,
      )
    } else parts.push(token)
  }
  return (input) => {
    let rendered = ''
    for (const part of parts) rendered += typeof part === 'string' ? part : part(input)
    return rendered
  }
}

/** Returns why a template is invalid, or null if it is valid. For the schemas of connector definitions. */
export function templateProblem<Input>(text: string, placeholders: Placeholders<Input>): string | null {
  try {
    compileTemplate(text, placeholders)
    return null
  } catch (error) {
    if (error instanceof BrokerError) return error.message
    throw error
  }
}

/**
 * Whether a connector's text template contains a placeholder such as `{topic}`, so that its result can differ between
 * messages. The template must be valid.
 */
export function hasPlaceholders(text: string): boolean {
  return templateTokens(text).some(({ kind }) => kind === 'placeholder')
}

function resolve<Input>(placeholder: string, index: number, placeholders: Placeholders<Input>): Template<Input> {
  const [, name, argument] = /^(\w{1,32})(?:\[([^\]]{1,255})\])?$/.exec(placeholder) ?? []
  const keys = argument === undefined ? [name] : [/^\d{1,3}$/.test(argument) && `${name}[N]`, `${name}[NAME]`]
  const read = Object.entries(placeholders).find(([key]) => keys.includes(key))?.[1]
  if (read !== undefined) return (input) => read(input, argument ?? '')
  const known = Object.keys(placeholders).map((key) => `{${key}}`)
  const shown = name === undefined ? `at position ${index + 1}` : `{${placeholder}}`
  throw invalidArgument(`the template has an unknown placeholder ${shown}: use ${known.join(', ')}`)
}
