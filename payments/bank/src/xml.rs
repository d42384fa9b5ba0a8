//! Writing of XML documents.

use std::io::{self, Write};

use quick_xml::{
    Writer,
    events::{BytesDecl, BytesEnd, BytesStart, BytesText, Event},
};
use rust_decimal::Decimal;
use warpline_money::{AmountError, Currency};

use crate::text::validate_amount;

/// A file was not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The destination has failed.
    #[error("the file was not written: {0}")]
    Output(#[from] io::Error),
    /// The format has no room for an amount.
    #[error("{amount} {}: {problem}", currency.code())]
    Amount {
        /// The amount.
        amount: Decimal,
        /// Its currency.
        currency: Currency,
        /// The reason.
        problem: AmountError,
    },
}

/// A document to which elements are added. Names such as `Id/Othr` stand for nested elements.
pub(crate) struct Xml<W>(Writer<W>);

impl<W: Write> Xml<W> {
    /// Writes a message of ISO 20022, for example `camt.053.001.08`.
    pub(crate) fn message(
        output: W,
        version: &str,
        name: &str,
        content: impl FnOnce(&mut Self) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let mut xml = Self(Writer::new_with_indent(output, ' ', 1));
        xml.0.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
        let schema = format!("urn:iso:std:iso:20022:tech:xsd:{version}");
        let document = BytesStart::new("Document").with_attributes([("xmlns", schema.as_str())]);
        xml.0.write_event(Event::Start(document))?;
        xml.element(name, content)?;
        xml.0.write_event(Event::End(BytesEnd::new("Document")))?;
        Ok(xml.0.get_mut().flush()?)
    }

    /// Writes an element with other elements in it.
    pub(crate) fn element(
        &mut self,
        names: &str,
        content: impl FnOnce(&mut Self) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        for name in names.split('/') {
            self.0.write_event(Event::Start(BytesStart::new(name)))?;
        }
        content(self)?;
        for name in names.rsplit('/') {
            self.0.write_event(Event::End(BytesEnd::new(name)))?;
        }
        Ok(())
    }

    /// Writes an element with a text.
    pub(crate) fn text(&mut self, names: &str, text: &str) -> Result<(), WriteError> {
        self.element(names, |xml| Ok(xml.0.write_event(Event::Text(BytesText::new(text)))?))
    }

    /// Writes an amount without its sign.
    pub(crate) fn amount(
        &mut self,
        name: &str,
        amount: Decimal,
        currency: Currency,
    ) -> Result<(), WriteError> {
        let amount = validate_amount(amount.abs(), currency)
            .map_err(|problem| WriteError::Amount { amount, currency, problem })?;
        self.price(name, amount, currency)
    }

    /// Writes a price, which can have more decimals than an amount.
    pub(crate) fn price(
        &mut self,
        name: &str,
        price: Decimal,
        currency: Currency,
    ) -> Result<(), WriteError> {
        let element = self.0.create_element(name).with_attribute(("Ccy", currency.code()));
        element.write_text_content(BytesText::new(&price.to_string()))?;
        Ok(())
    }
}
