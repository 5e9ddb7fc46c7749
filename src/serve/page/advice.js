// Renders notices, remedies and next steps. Where the page has a control for a command, the advice names that control.

/** @import { Notice, Reason, Step } from './types.js' */
import { messageOf, Refused } from './api.js';
import { $, el, show } from './dom.js';
import { capitalize, dayAndTime, now, renderText, sentence, splitCode, timeOfDay, withCode } from './text.js';

/**
 * What can take the place of a command.
 * @typedef {object} Controls
 * @property {Record<string, string>} buttons For each steering command that has a button, the words that name it.
 * @property {Map<string, string>} commands For a command line, the words that replace it in a remedy.
 * @property {boolean} [mayNotApprove]
 */

/** @type {Controls} */
const NO_CONTROLS = { buttons: {}, commands: new Map() };

const IN_THE_STEPS = 'the command in the next steps';

const HALF_A_DAY_MS = 12 * 3_600_000;

/** Replaces the `approve` command, which would not check the user's permission. */
const ASK_ANOTHER_OPERATOR = 'you do not have permission to approve this update; ask another operator';

/**
 * For each waiting code, the command that its remedy recommends.
 * @type {Record<string, string>}
 */
const CONTINUES_WITH = { paused: 'resume', approvalAwaited: 'approve' };

/** A command, ready to be copied. */
export function copyable(/** @type {string} */ command) {
  const copy = el('button', { type: 'button' }, 'Copy');
  copy.addEventListener('click', async () => {
    await navigator.clipboard.writeText(command);
    copy.textContent = 'Copied';
  });
  const words = command.split(/( )/).map((word) => (word === ' ' ? word : el('span', {}, word)));
  // Browsers have a clipboard only where the page is on this machine, or came over TLS.
  return el('div', { class: 'command' }, el('code', {}, words), navigator.clipboard && copy);
}

/** Whether the part of a split message is a command: code with arguments, other than an option. */
const isCommand = (/** @type {string} */ part, /** @type {number} */ index) =>
  index % 2 === 1 && part.includes(' ') && !part.startsWith('-');

/** Renders a remedy. Its first command that no control replaces can be copied. */
export function renderRemedy(/** @type {string} */ text, controls = NO_CONTROLS) {
  const replaced = text.replace(/`([^`]*)`/g, (quoted, command) => controls.commands.get(command) ?? quoted);
  const parts = splitCode(sentence(replaced));
  const at = parts.findIndex(isCommand);
  if (at < 0) return [el('p', {}, withCode(parts))];

  const rest = [capitalize(parts[at + 1].replace(/^[\s.,;]+/, '')), ...parts.slice(at + 2)];
  const after = rest.some(Boolean) ? [el('p', {}, withCode(rest))] : [];
  return [el('p', {}, withCode(parts.slice(0, at))), copyable(parts[at]), ...after];
}

/** Returns `controls`, with which a remedy refers to the next steps instead of repeating their commands. */
export function besideSteps(/** @type {Controls} */ controls, /** @type {Step[]} */ steps) {
  const commands = steps.flatMap(({ command, text = '' }) => command ?? splitCode(text).filter(isCommand));
  /** @type {[string, string][]} */
  const references = commands.map((command) => [command, IN_THE_STEPS]);
  return { ...controls, commands: new Map([...references, ...controls.commands]) };
}

/**
 * The remedy of a notice or a wait, unless a button or the next steps replace it.
 * @param {{ code: string, remedy?: string, command?: string, inSteps?: boolean }} reason
 * @param {Controls} controls
 * @returns {HTMLElement[]}
 */
export function renderRemedyOf({ code, remedy, command = '', inSteps }, controls) {
  const isInSteps = inSteps || controls.commands.get(command) === IN_THE_STEPS;
  if (!remedy || isInSteps || controls.buttons[CONTINUES_WITH[code]]) return [];
  return renderRemedy(code === 'approvalAwaited' && controls.mayNotApprove ? ASK_ANOTHER_OPERATOR : remedy, controls);
}

/** Renders a notice without its remedy. */
export function renderNotice(/** @type {Notice} */ { severity, title, message, code, since, orEarlier, nextTry }) {
  if (!title && severity === 'info') return el('p', {}, renderText(sentence(message)));

  const time = (/** @type {string} */ at) => (now() - Date.parse(at) > HALF_A_DAY_MS ? dayAndTime(at) : timeOfDay(at));
  let text = `${message} [${code}].`;
  if (title && since) text += ` Since ${time(since)}${orEarlier ? ' or earlier' : ''}.`;
  if (title && nextTry) {
    text += Date.parse(nextTry) > now() ? ` Next retry at ${time(nextTry)}.` : ' Retrying the instance start.';
  }
  return el('p', {}, el('strong', {}, `${title ? capitalize(title) : 'Warning'}: `), renderText(text));
}

/**
 * Renders the next steps, in order.
 * @param {Step[]} steps
 * @param {Controls} controls
 * @param {boolean} [followsOthers] Whether other steps come first.
 * @returns {HTMLElement[]}
 */
export function renderSteps(steps, controls, followsOthers) {
  return steps.flatMap(({ action, text, command, alternative }, index) => {
    const label = el('b', {}, alternative ? 'Or: ' : index === 0 && !followsOthers ? 'Next: ' : 'Then: ');
    const line = (/** @type {string} */ clause) => el('p', {}, label, renderText(capitalize(clause)));
    const quotesIt = (/** @type {Step} */ step) => step.text?.includes(`\`${command}\``);
    const control = controls.buttons[action] ?? controls.commands.get(command ?? '');

    if (alternative && steps.some(quotesIt)) return [];
    if (control) return [line(text ? `${text}: ${control}.` : `choose ${control}.`)];
    if (action === 'approve' && controls.mayNotApprove) return [line(`${ASK_ANOTHER_OPERATOR}.`)];
    if (command && !quotesIt(steps[index])) {
      return [el('div', { class: 'step' }, line(text ? `${text}:` : ''), copyable(command))];
    }
    const parts = renderRemedy(text ?? '', controls);
    parts[0].prepend(label);
    return parts;
  });
}

/** Replaces the stored remedy, which compares two digests. */
const PLAN_IS_OUTDATED = 'The cluster has changed since the plan was shown, so plan again [planDigestDiffers].';

/** Renders why a request was rejected. */
export function renderReasons(/** @type {Reason[]} */ reasons, controls = NO_CONTROLS) {
  return reasons.flatMap(({ code, found, wanted, remedy }) => {
    if (code === 'planDigestDiffers') return [el('p', {}, PLAN_IS_OUTDATED)];
    const cause = el('p', {}, sentence(`${found} [${code}]`), wanted && ` ${sentence(`Expected: ${wanted}`)}`);
    return [cause, ...renderRemedy(remedy, controls)];
  });
}

/**
 * Renders why a request failed.
 * @param {unknown} error
 * @param {string} [advice] Replaces the worker's remedy.
 * @returns {HTMLElement[]}
 */
export function renderError(error, advice) {
  const cause = error instanceof Refused ? error.error : messageOf(error);
  const remedy = advice ?? (error instanceof Refused ? error.remedy : 'try again');
  return [el('p', {}, el('strong', {}, renderText(sentence(cause)))), ...renderRemedy(remedy)];
}

/** Shows in a dialog why a request failed that changes nothing. */
export function showError(/** @type {string} */ id, /** @type {unknown} */ error) {
  $(id).classList.remove('done');
  show(id, renderError(error));
  $(id).scrollIntoView({ block: 'nearest' });
}
