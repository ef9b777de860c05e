// Lists the changes between two sets of declarations that could break a program: removals and narrowed types.
// Additions pass, including new enum values and new fields in responses.
import ts from "typescript";

const { TypeFlags, SymbolFlags, SignatureKind } = ts;
const NULLISH = TypeFlags.Null | TypeFlags.Undefined | TypeFlags.Void;

/** `pairs` lists the entry files as [released, current]. Returns the breaking changes of each pair. */
export function breakingChanges(pairs) {
  const options = { strict: true, module: ts.ModuleKind.NodeNext, lib: ["lib.es2024.d.ts"], types: ["node"] };
  const program = ts.createProgram(pairs.flat(), options);
  return pairs.map((files) => new Comparison(program, files).changes);
}

class Comparison {
  changes = [];
  #seen = new Map();

  constructor(program, files) {
    const checker = (this.checker = program.getTypeChecker());
    const resolve = (symbol) => (symbol.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol);
    const exportsOf = (file) => checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)));
    const [released, current] = files.map(
      (file) => new Map(exportsOf(file).map((symbol) => [symbol.name, resolve(symbol)])),
    );
    for (const [name, old] of released) {
      const now = current.get(name);
      const lacks = (meaning) => old.flags & meaning && !(now?.flags & meaning);
      if (lacks(SymbolFlags.Value) || lacks(SymbolFlags.Type)) {
        this.changes.push(`${name} is no longer exported`);
        continue;
      }
      if (old.flags & SymbolFlags.Value)
        this.types(name, checker.getTypeOfSymbol(old), checker.getTypeOfSymbol(now), false);
      if (old.flags & SymbolFlags.Type)
        this.types(name, checker.getDeclaredTypeOfSymbol(old), checker.getDeclaredTypeOfSymbol(now), false);
    }
  }

  /** `isInput`: programs pass values of this type to the library, rather than receive them. */
  types(path, old, now, isInput) {
    if (old === now || now.flags & TypeFlags.Any || (isInput && now.flags & TypeFlags.Unknown)) return;
    const key = `${isInput} ${now.id}`;
    if (this.#seen.get(old)?.has(key)) return;
    this.#seen.set(old, (this.#seen.get(old) ?? new Set()).add(key));

    const [oldMembers, nowMembers] = [old, now].map((type) => (type.isUnion() ? type.types : [type]));
    const isObject = (type) => type.flags & (TypeFlags.Object | TypeFlags.Intersection);
    const fits = (member, candidate) =>
      member.flags & TypeFlags.TypeParameter
        ? candidate.flags & TypeFlags.TypeParameter
        : isObject(member)
          ? isObject(candidate) && this.checker.isArrayType(member) === this.checker.isArrayType(candidate)
          : member.flags & TypeFlags.Any
            ? false
            : this.checker.isTypeAssignableTo(member, candidate);
    // Of several object types in a union, the counterpart is the one that lacks the fewest properties, then the smallest.
    const names = (type) => this.checker.getPropertiesOfType(type).map(({ name }) => name);
    const lacks = (member, candidate) => names(member).filter((name) => !names(candidate).includes(name)).length;
    for (const member of oldMembers) {
      const match =
        nowMembers.find((candidate) => candidate === member) ??
        nowMembers
          .filter((candidate) => fits(member, candidate))
          .sort((a, b) => lacks(member, a) - lacks(member, b) || names(a).length - names(b).length)[0];
      if (!match) this.changes.push(`${path} no longer allows ${this.checker.typeToString(member)}`);
      else if (isObject(member) && member !== match) this.objects(path, member, match, isInput);
    }
    if (isInput) return;
    const isEnumValue = (type) => type.isLiteral() && oldMembers.some((member) => member.flags === type.flags);
    for (const added of nowMembers.filter(
      (type) => !isEnumValue(type) && !oldMembers.some((member) => fits(type, member) || member.flags & TypeFlags.Any),
    )) {
      this.changes.push(`${path} may now be ${this.checker.typeToString(added)}`);
    }
  }

  objects(path, old, now, isInput) {
    const { checker } = this;
    // Array, Promise and other generic types from outside the library.
    if (old.target && old.target === now.target) {
      return checker
        .getTypeArguments(old)
        .forEach((argument, i) => this.types(path, argument, checker.getTypeArguments(now)[i], isInput));
    }
    const properties = (type) =>
      new Map(
        checker
          .getPropertiesOfType(type)
          .filter(({ name }) => !name.startsWith("#"))
          .map((one) => [one.name, one]),
      );
    const [oldProperties, nowProperties] = [properties(old), properties(now)];
    // Programs get the instances of a class from its constructor, so they never have to supply its members.
    const isSupplied = isInput && !(old.symbol?.flags & SymbolFlags.Class);
    for (const [name, property] of oldProperties) {
      if (!nowProperties.has(name)) this.changes.push(`${path}.${name} was removed`);
      else
        this.types(
          `${path}.${name}`,
          checker.getTypeOfSymbol(property),
          checker.getTypeOfSymbol(nowProperties.get(name)),
          isSupplied,
        );
    }
    for (const [name, property] of isSupplied ? nowProperties : []) {
      if (!oldProperties.has(name) && !(property.flags & SymbolFlags.Optional))
        this.changes.push(`${path}.${name} is new and required`);
    }
    const [oldValues, nowValues] = [old, now].map((type) => type.getStringIndexType());
    if (oldValues && !nowValues) this.changes.push(`${path} no longer allows any key`);
    else if (oldValues) this.types(`${path}[]`, oldValues, nowValues, isSupplied);
    for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
      const signatures = checker.getSignaturesOfType(now, kind);
      checker
        .getSignaturesOfType(old, kind)
        .forEach((signature, i) => this.signatures(path, signature, signatures[i], isSupplied));
    }
  }

  /** `isCallback`: the program implements this function, and the library calls it. */
  signatures(path, old, now, isCallback) {
    if (!now) return this.changes.push(`${path} can no longer be called`);
    const typeOf = (parameter) => this.checker.getTypeOfSymbol(parameter);
    old.parameters.forEach((parameter, i) => {
      if (!now.parameters[i]) this.changes.push(`${path}(${parameter.name}) was removed`);
      else this.types(`${path}(${parameter.name})`, typeOf(parameter), typeOf(now.parameters[i]), !isCallback);
    });
    if (!isCallback && now.minArgumentCount > old.minArgumentCount)
      this.changes.push(`${path} requires more arguments`);
    if (!(old.getReturnType().flags & NULLISH))
      this.types(`${path}()`, old.getReturnType(), now.getReturnType(), isCallback);
  }
}
