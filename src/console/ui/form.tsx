import type { ComponentChildren, VNode } from 'preact'
import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { findStray, findStrayInPattern } from '../stray-characters.ts'
import { Icon } from './icon.tsx'
import { Notice } from './states.tsx'
import { Text, visible } from './text.tsx'

const SEARCH_DELAY_MS = 250

interface FieldProps<Value> {
  label: string
  /** Shows the label only to screen readers, as in a toolbar. */
  hideLabel?: boolean
  hint?: ComponentChildren
  value: Value
  onChange(value: Value): void
  disabled?: boolean
}

interface InputProps extends FieldProps<string> {
  type?: 'text' | 'password' | 'number'
  placeholder?: string
  required?: boolean
  mono?: boolean
  min?: number
  max?: number
  /** If set, the input is a multi-line text area with this many rows. */
  rows?: number
  /** Autocomplete suggestions that the browser shows while the user types. */
  suggestions?: readonly string[]
  /**
   * Set if the field holds a name or topic, or the topic patterns of a rule, one per line. If the text looks mistyped,
   * the form cannot be submitted until the user corrects or confirms it.
   */
  holds?: 'name' | 'patterns'
  /** A further reason to doubt the text, which the user must confirm in the same way. */
  doubt?: string | false
}

function Field(props: { id: string; of: Omit<FieldProps<unknown>, 'onChange'>; children: ComponentChildren }): VNode {
  const { label, hideLabel, hint } = props.of
  return (
    <div class="field">
      <label for={props.id} class={hideLabel ? 'sr-only' : undefined}>
        {label}
      </label>
      {props.children}
      {hint && <small id={`${props.id}-hint`}>{hint}</small>}
    </div>
  )
}

export function TextField(props: InputProps): VNode {
  const { value, onChange, type = 'text', placeholder, required, disabled, min, max, rows, suggestions } = props
  const id = useId()
  const [confirmed, setConfirmed] = useState<string | null>(null)
  const warning = warningOf(props)
  useLayoutEffect(() => {
    const input = document.getElementById(id) as HTMLInputElement | null
    input?.setCustomValidity(
      warning === null || warning === confirmed ? '' : `${warning} Correct it, or keep it as typed.`,
    )
  }, [id, warning, confirmed])
  const shared = {
    id,
    value,
    placeholder,
    required,
    disabled,
    class: props.mono ? 'mono' : undefined,
    spellcheck: false,
    autocomplete: type === 'password' ? 'new-password' : 'off',
    autocapitalize: 'off',
    'aria-describedby': props.hint ? `${id}-hint` : undefined,
    onInput: (event: Event) => onChange((event.target as HTMLInputElement).value),
  } as const
  const kind = { type, min, max, list: suggestions && `${id}-list` } as object
  return (
    <Field id={id} of={props}>
      {rows === undefined ? <input {...shared} {...kind} /> : <textarea {...shared} rows={rows} />}
      {warning !== null && (
        <Notice tone="warn">
          {warning}
          <Checkbox
            label="Keep as typed"
            value={warning === confirmed}
            onChange={(isKept) => setConfirmed(isKept ? warning : null)}
          />
        </Notice>
      )}
      {suggestions && (
        <datalist id={`${id}-list`}>
          {suggestions.map((each) => (
            <option key={each} value={each} />
          ))}
        </datalist>
      )}
    </Field>
  )
}

function warningOf({ holds, value, doubt }: InputProps): string | null {
  if (doubt) return doubt
  if (holds === undefined) return null
  const find = holds === 'name' ? findStray : findStrayInPattern
  const warnings = value.split('\n').flatMap((line) => {
    const problem = find(line)
    return problem === null ? [] : `"${visible(line.slice(0, 100))}" ${problem}.`
  })
  return warnings.join(' ') || null
}

interface SelectProps<Value extends string> extends FieldProps<Value> {
  /** The choices of the drop-down list. Each is either a plain value or a `[value, label]` pair. */
  options: readonly (Value | readonly [Value, string])[]
}

export function Select<Value extends string>(props: SelectProps<Value>): VNode {
  const id = useId()
  return (
    <Field id={id} of={props}>
      <select
        id={id}
        value={props.value}
        disabled={props.disabled}
        aria-describedby={props.hint ? `${id}-hint` : undefined}
        onChange={(event) => props.onChange(event.currentTarget.value as Value)}
      >
        {props.options.map((option) => {
          const [value, label] = typeof option === 'string' ? [option, option] : option
          return (
            <option key={value} value={value}>
              {visible(label)}
            </option>
          )
        })}
      </select>
    </Field>
  )
}

export function Checkbox({ label, hint, value, onChange, disabled }: FieldProps<boolean>): VNode {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={value} disabled={disabled} onChange={(e) => onChange(e.currentTarget.checked)} />
      <span>
        {label}
        {hint && <small>{hint}</small>}
      </span>
    </label>
  )
}

/** A choice between a few views of the same data, as a row of buttons. */
export function Segmented<Value extends string>({ label, value, onChange, options }: SelectProps<Value>): VNode {
  return (
    <fieldset class="segmented" aria-label={label}>
      {options.map((option) => {
        const [each, text] = typeof option === 'string' ? [option, option] : option
        return (
          <button key={each} type="button" aria-pressed={each === value} onClick={() => onChange(each)}>
            {text}
          </button>
        )
      })}
    </fieldset>
  )
}

/** A search box that reports its text once the user stops typing. */
export function SearchField({ label, value, onChange, placeholder = label }: InputProps): VNode {
  const [draft, setDraft] = useState<string | null>(null)
  const timer = useRef<number | undefined>(undefined)
  useEffect(() => () => clearTimeout(timer.current), [])
  const type = (text: string) => {
    setDraft(text)
    clearTimeout(timer.current)
    timer.current = setTimeout(() => {
      onChange(text)
      setDraft(null)
    }, SEARCH_DELAY_MS)
  }
  return (
    <div class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={placeholder}
        spellcheck={false}
        value={draft ?? value}
        onInput={(event) => type(event.currentTarget.value)}
      />
    </div>
  )
}

interface FormProps {
  /** Called when the form is submitted. If it fails, the form shows the error and keeps what the user has entered. */
  onSubmit(): unknown
  /** The buttons that are shown below the form's fields. */
  footer?: ComponentChildren
  children?: ComponentChildren
}

/** A form that ignores further submits while one is pending. */
export function Form({ onSubmit, footer, children }: FormProps): VNode {
  const [isBusy, setBusy] = useState(false)
  const [error, setError] = useState<string | null>(null)
  const submit = async (event: Event) => {
    event.preventDefault()
    if (isBusy) return
    setBusy(true)
    setError(null)
    try {
      await onSubmit()
    } catch (cause) {
      setError((cause as Error).message)
    }
    setBusy(false)
  }
  return (
    <form class="stack" aria-busy={isBusy} onSubmit={submit}>
      {children}
      {error !== null && (
        <Notice tone="bad">
          <Text value={error} max={1000} />
        </Notice>
      )}
      {footer && <div class="row form-footer">{footer}</div>}
    </form>
  )
}
