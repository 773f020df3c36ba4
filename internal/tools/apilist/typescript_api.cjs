// @ts-check
// Prints the lines of typescript.txt. Types appear as they are written, so that the lines do not
// depend on the compiler's version. A signature has a line for each number of arguments that it
// accepts, so that adding an optional parameter changes no line.
const { readFileSync } = require("node:fs");
const { resolve } = require("node:path");
const ts = require("typescript");

const root = "sdk/typescript";

/** Applications never construct or implement these types, so they may gain required members. */
const producedBySDK = new Set([
  "Ending",
  "Future",
  "Job",
  "JobDefinition",
  "Run",
  "Step",
  "Stream",
  "StreamChunk",
  "TestCluster",
]);

/** @type {{ name: string, exports: Record<string, string | { import: string }> }} */
const manifest = JSON.parse(readFileSync(`${root}/package.json`, "utf8"));
const entries = Object.entries(manifest.exports).map(([path, built]) => ({
  module: manifest.name + path.slice(1),
  file: resolve(root, (typeof built === "string" ? built : built.import).replace("dist", "src").replace(/js$/, "ts")),
}));
const program = ts.createProgram(
  entries.map((entry) => entry.file),
  { module: ts.ModuleKind.NodeNext, target: ts.ScriptTarget.ES2022, strict: true, types: [] },
);
const checker = program.getTypeChecker();
const printer = ts.createPrinter({ removeComments: true });

/** The SDK's types that the printed signatures mention. @type {Set<ts.Symbol>} */
const mentioned = new Set();

/** @param {ts.Symbol} symbol */
function original(symbol) {
  return symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
}

/** @param {ts.Node} node */
function isInSDK(node) {
  return resolve(node.getSourceFile().fileName).startsWith(resolve(root, "src"));
}

/** @param {ts.Declaration} node */
function isPublic(node) {
  const name = ts.getNameOfDeclaration(node);
  const hidden = ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier;
  const internal = ts.getJSDocTags(node).some((tag) => tag.tagName.text === "internal");
  return isInSDK(node) && !hidden && !internal && !(name && ts.isPrivateIdentifier(name));
}

/** @param {ts.Node} node */
function noteMentions(node) {
  const found = ts.isTypeReferenceNode(node) && checker.getSymbolAtLocation(node.typeName);
  const symbol = found && original(found);
  if (symbol && !(symbol.flags & ts.SymbolFlags.TypeParameter) && symbol.declarations?.some(isInSDK)) {
    mentioned.add(symbol);
  }
  ts.forEachChild(node, noteMentions);
}

/** @param {ts.Node} node */
function text(node) {
  noteMentions(node);
  return printer.printNode(ts.EmitHint.Unspecified, node, node.getSourceFile()).replace(/\s+/g, " ");
}

/**
 * Returns the type of a parameter or property. The optional members of an inline object type get
 * lines of their own instead, so that adding one changes no line.
 * @param {string} title
 * @param {ts.Declaration & { type?: ts.TypeNode }} node
 */
function typeOf(title, node) {
  if (!node.type) return checker.typeToString(checker.getTypeAtLocation(node));
  const parts = ts.isIntersectionTypeNode(node.type) ? node.type.types : [node.type];
  const texts = parts.map((part) => {
    if (!ts.isTypeLiteralNode(part)) return text(part);
    for (const member of part.members) {
      if (member.questionToken) console.log(`${title} has ${text(member)}`);
    }
    const required = part.members.filter((member) => !member.questionToken);
    return `{${required.map(text).join(" ")}}`;
  });
  return texts.join(" & ");
}

/** @param {ts.DeclarationWithTypeParameters} node */
function typeParameters(node) {
  const parameters = ts.getEffectiveTypeParameterDeclarations(node);
  return parameters.length > 0 ? `<${parameters.map(text).join(", ")}>` : "";
}

/**
 * @param {string} title
 * @param {readonly ts.Signature[]} signatures
 */
function listSignatures(title, signatures) {
  for (const signature of signatures) {
    const node = /** @type {ts.SignatureDeclaration | undefined} */ (signature.declaration);
    if (!node) console.log(`${title}()`); // an implicit constructor
    if (!node || !isPublic(node)) continue;
    const types = node.parameters.map(
      (each, i) => (each.dotDotDotToken ? "..." : "") + typeOf(`${title} #${i + 1}`, each),
    );
    const required = node.parameters.filter((each) => !checker.isOptionalParameter(each) && !each.dotDotDotToken);
    const result = node.type ? text(node.type) : checker.typeToString(signature.getReturnType());
    for (let count = required.length; count <= types.length; count++) {
      console.log(`${title}${typeParameters(node)}(${types.slice(0, count).join(", ")}): ${result}`);
    }
  }
}

/**
 * Lists a function, method, variable or property.
 * @param {string} title
 * @param {ts.Symbol} symbol
 * @param {ts.Declaration & { type?: ts.TypeNode }} node
 */
function listValue(title, symbol, node) {
  if (symbol.flags & ts.SymbolFlags.Optional) title += "?";
  if (symbol.flags & (ts.SymbolFlags.Function | ts.SymbolFlags.Method)) {
    listSignatures(title, checker.getTypeOfSymbol(symbol).getNonNullableType().getCallSignatures());
    return;
  }
  const readonly = ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Readonly;
  if (symbol.flags & (ts.SymbolFlags.Property | ts.SymbolFlags.SetAccessor) && !readonly) {
    console.log(`${title} is writable`);
  }
  if (node.type && ts.isUnionTypeNode(node.type) && node.type.types.every(ts.isLiteralTypeNode)) {
    for (const value of node.type.types) console.log(`${title} can be ${text(value)}`);
  } else {
    console.log(`${title}: ${typeOf(title, node)}`);
  }
}

/**
 * Includes inherited members, so that a member may move to a base type.
 * @param {string} title
 * @param {ts.Type} type
 * @param {boolean} supplied whether applications supply the members
 */
function listMembers(title, type, supplied) {
  for (const member of type.getProperties()) {
    const node = member.declarations?.[0];
    if (!node || !isPublic(node)) continue;
    const name = ts.getNameOfDeclaration(node)?.getText();
    listValue(`${title}.${name}`, member, node);
    if (supplied && !(member.flags & ts.SymbolFlags.Optional)) console.log(`${title} needs ${name}`);
  }
}

/**
 * @param {string} title
 * @param {ts.Symbol} symbol
 */
function list(title, symbol) {
  const node = symbol.declarations?.[0];
  if (!node) throw new Error(`${title} has no declaration`);
  console.log(title);
  if (ts.isTypeAliasDeclaration(node)) {
    console.log(`${title}${typeParameters(node)} = ${text(node.type)}`);
    return;
  }
  if (ts.isVariableDeclaration(node) && node.initializer && ts.isAsExpression(node.initializer)) {
    // An object of constants has a line for each, so that adding one changes no line.
    for (const member of checker.getTypeOfSymbol(symbol).getProperties()) {
      console.log(`${title}.${member.name} = ${checker.typeToString(checker.getTypeOfSymbol(member))}`);
    }
    return;
  }
  if (!ts.isClassDeclaration(node) && !ts.isInterfaceDeclaration(node)) {
    listValue(title, symbol, node);
    return;
  }
  console.log(title + typeParameters(node));
  for (const base of node.heritageClauses?.flatMap((clause) => [...clause.types]) ?? []) {
    const declarations = checker.getTypeAtLocation(base).getSymbol()?.declarations;
    if (!declarations?.some(isInSDK)) console.log(`${title} extends ${text(base)}`);
  }
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  listMembers(title, type, ts.isInterfaceDeclaration(node) && !producedBySDK.has(symbol.name));
  listSignatures(title, type.getCallSignatures());
}

/** @type {Set<ts.Symbol>} */
const exported = new Set();
for (const { module, file } of entries) {
  const source = program.getSourceFile(file);
  const namespace = source && checker.getSymbolAtLocation(source);
  if (!namespace) throw new Error(`cannot read ${file}`);
  for (const each of checker.getExportsOfModule(namespace)) {
    const title = `${module}: ${each.name}`;
    const symbol = original(each);
    if (!symbol.declarations?.some(isPublic)) continue;
    exported.add(symbol);
    list(title, symbol);
    if (symbol.flags & ts.SymbolFlags.Class && !each.declarations?.some(ts.isTypeOnlyImportOrExportDeclaration)) {
      listSignatures(`${title}.constructor`, checker.getTypeOfSymbol(symbol).getConstructSignatures());
      listMembers(`${title}.static`, checker.getTypeOfSymbol(symbol), false);
    }
  }
}
// The loop also visits the types that it adds.
for (const symbol of mentioned) {
  if (!exported.has(symbol)) list(`unexported ${symbol.name}`, symbol);
}
