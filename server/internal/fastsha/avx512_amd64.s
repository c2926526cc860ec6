//go:build !purego

// The names are those of FIPS 180-4, section 6.2.2. If a[t] and e[t] are the variables a and e before round t, then
//
//	e[t+1] = Σ1(e[t])   + Ch(e[t], e[t-1], e[t-2])    + e[t-3] + a[t-3] + K[t] + W[t]
//	a[t-1] = Σ0(a[t-2]) + Maj(a[t-2], a[t-3], a[t-4]) - a[t-5] + e[t-1]
//
// Both lines have the same form, so STEP computes them together, in two lanes of a register. x0 is (e[t], a[t-2]),
// and x1 to x3 are the three pairs before it. The result replaces the given lanes of x3. Because a is two rounds
// behind e, a block takes 66 steps: the first two write only e, and the last two only a.
#define STEP(x0, x1, x2, x3, kw, lanes) \
	VPSIGND     X11, x3, X4;            \
	VPADDD.BCST kw, X4, E, X4;          \
	VPSHUFD     $1, x1, X5;             \
	VPADDD      X5, X4, X4;             \
	VMOVDQA     x0, X5;                 \
	VPTERNLOGD  CH, x2, x1, E, X5;      \
	VPRORVD     X8, x0, X6;             \
	VPRORVD     X9, x0, X7;             \
	VPRORVD     X10, x0, X12;           \
	VPTERNLOGD  MAJ, x2, x1, A, X5;     \
	VPTERNLOGD  XOR, X12, X7, X6;       \
	VPADDD      X5, X4, X4;             \
	VPADDD      X6, X4, lanes, x3

// Masks of the lanes, and truth tables for VPTERNLOGD.
#define E    K1
#define A    K2
#define BOTH K3
#define CH   $0xca
#define MAJ  $0xe8
#define XOR  $0x96

// ADD_SIGMA adds σ0(w) or σ1(w) to Y0.
#define ADD_SIGMA(w, rotate1, rotate2, shift) \
	VPRORD     rotate1, w, Y1;  \
	VPRORD     rotate2, w, Y2;  \
	VPSRLD     shift, w, Y3;    \
	VPTERNLOGD XOR, Y3, Y2, Y1; \
	VPADDD     Y1, Y0, Y0

#define SET(value, x)  MOVQ value, AX; VMOVQ AX, x
#define MASK(value, k) MOVL value, AX; KMOVW AX, k

// ADD_STATE adds a pair of the previous state to x, and stores the sum.
#define ADD_STATE(pair, x) VMOVQ pair, X4; VPADDD X4, x, x; VMOVQ x, pair

// The frame has 64 rows with K[t]+W[t], and then 64 rows with W[t]. A row has one word for each of the eight blocks.
#define ROW  32
#define W(i) ((64+i)*ROW)(BX)

// func hashBlocks(state *[8]uint32, group *[groupLen]byte, n uint64, k *[64]uint32)
TEXT ·hashBlocks(SB), 0, $4128-32
	MOVQ group+8(FP), SI
	MOVQ k+24(FP), DX
	LEAQ (ROW-1)(SP), R8
	ANDQ $-ROW, R8
	MOVQ R8, BX
	XORQ CX, CX

	SET($0x3830282018100800, X4)
	VPMOVZXBD   X4, Y4 // the offsets of the blocks, divided by 8
	SET($0x0405060700010203, X5)
	SET($0x0c0d0e0f08090a0b, X6)
	VPUNPCKLQDQ X6, X5, X5
	VINSERTI128 $1, X5, Y5, Y5 // a shuffle that reverses the bytes of each word

load: // W[0] to W[15]
	KXNORW     K0, K0, K1
	VPXOR      Y0, Y0, Y0
	VPGATHERDD (SI)(Y4*8), K1, Y0
	VPSHUFB    Y5, Y0, Y0
	ADDQ       $4, SI
	JMP        store

expand: // W[16] to W[63]
	VMOVDQA W(-16), Y0
	VPADDD  W(-7), Y0, Y0
	ADD_SIGMA(W(-15), $7, $18, $3)
	ADD_SIGMA(W(-2), $17, $19, $10)

store:
	VMOVDQA     Y0, W(0)
	VPADDD.BCST (DX)(CX*4), Y0, Y0
	VMOVDQA     Y0, (BX)
	ADDQ        $ROW, BX
	INCQ        CX
	CMPQ        CX, $16
	JB          load
	CMPQ        CX, $64
	JB          expand

	MASK($1, E)
	MASK($2, A)
	MASK($3, BOTH)
	SET($(2<<32|6), X8) // the rotations of Σ0 and Σ1
	SET($(13<<32|11), X9)
	SET($(22<<32|25), X10)
	SET($0xffffffff00000001, X11) // the signs of a[t-5] and e[t-3]
	MOVQ  state+0(FP), DI
	MOVQ  n+16(FP), DX
	VMOVQ 0(DI), X0
	VMOVQ 8(DI), X1
	VMOVQ 16(DI), X2
	VMOVQ 24(DI), X3

block:
	MOVQ R8, BX
	MOVQ $15, CX
	STEP(X0, X1, X2, X3, (0*ROW)(BX), E)
	STEP(X3, X0, X1, X2, (1*ROW)(BX), E)

steps:
	STEP(X2, X3, X0, X1, (2*ROW)(BX), BOTH)
	STEP(X1, X2, X3, X0, (3*ROW)(BX), BOTH)
	STEP(X0, X1, X2, X3, (4*ROW)(BX), BOTH)
	STEP(X3, X0, X1, X2, (5*ROW)(BX), BOTH)
	ADDQ $(4*ROW), BX
	DECQ CX
	JNZ  steps

	STEP(X2, X3, X0, X1, (2*ROW)(BX), BOTH)
	STEP(X1, X2, X3, X0, (3*ROW)(BX), BOTH)
	STEP(X0, X1, X2, X3, (BX), A)
	STEP(X3, X0, X1, X2, (BX), A)
	ADD_STATE(0(DI), X0)
	ADD_STATE(8(DI), X1)
	ADD_STATE(16(DI), X2)
	ADD_STATE(24(DI), X3)
	ADDQ $4, R8
	DECQ DX
	JNZ  block

	VZEROUPPER
	RET
